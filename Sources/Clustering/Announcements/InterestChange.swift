import Model

/// A change to the topic filters that are in use on one event loop: which filters were added, and which were removed.
package struct InterestChange: Sendable {
    package let loop: Int
    /// An id that the event loop has chosen for this change.
    package let id: UInt64
    package let added: [TopicFilter]
    package let removed: [TopicFilter]

    package init(loop: Int, id: UInt64, added: [TopicFilter], removed: [TopicFilter]) {
        self.loop = loop
        self.id = id
        self.added = added
        self.removed = removed
    }
}
