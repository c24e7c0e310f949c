import Model

/// The latest page from the log in parsed form. Subscribers who share a page also share the work of parsing it.
struct ParsedPage {
    /// How long a page stays in memory, at most.
    static let lifetime = Duration.seconds(1)

    private let items: [Sequenced]
    private var messages: [SelectedMessage?]

    init(_ items: [Sequenced]) {
        self.items = items
        messages = items.map { $0.record.message.map(SelectedMessage.init) }
    }

    /// Whether this page was parsed from the array `other`. Only the arrays' memory addresses are compared. Comparing
    /// every message would be as slow as the filtering that this cache is meant to speed up.
    func holds(_ other: [Sequenced]) -> Bool {
        other.count == items.count
            && other.withUnsafeBufferPointer { new in
                items.withUnsafeBufferPointer { $0.baseAddress == new.baseAddress }
            }
    }

    /// Returns the message at `index`; nil if no selector accepts it.
    ///
    /// Rows and reports about schedules are always returned, because the caller must check the subscriber's
    /// permissions before it applies the selectors.
    mutating func message(at index: Int, unlessRejectedBy selectors: [Selector]) -> SelectedMessage? {
        guard messages[index]?.message.row == nil,
            let permit = (messages[index]?.message).flatMap({ ReadPermit(ifPublic: $0) })
        else {
            return messages[index]
        }
        // Drop the cached selector results, or the cache would grow with each subscriber.
        defer { messages[index]?.forgetResults() }
        return messages[index]?.passes(selectors, permit) == true ? messages[index] : nil
    }
}
