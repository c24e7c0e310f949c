import Model

/// A request for a topic's stored messages and their numbers. A node numbers the messages in the order in which they
/// arrive (see ``Bookmark``). The topic must be a stream on disk.
///
/// The request has a side effect: from then on, the event loop also adds numbers to the topic's new messages when it
/// delivers them.
package struct NumberedHistory: Sendable {
    package var topic: TopicName
    package var start: Start
    /// The maximum number of messages to return, capped at ``ShardSettings/ReadSettings/historyMessages``. Pass 0 to
    /// get only the start position.
    package var limit: Int
    /// Whether to return the messages before the start position, rather than those after it. Either way, the reply
    /// lists the messages in ascending order.
    package var isBackward: Bool

    package enum Start: Sendable {
        /// A bookmark from any node.
        case bookmark(Bookmark)
        case local(NumberedRead.Start)
    }

    package init(_ topic: TopicName, from start: Start, limit: Int = 0, isBackward: Bool = false) {
        self.topic = topic
        self.start = start
        self.limit = limit
        self.isBackward = isBackward
    }
}

/// The answer to a ``NumberedHistory``.
package struct NumberedPage: Sendable {
    /// The messages that were read. The page's ``TopicPage/number`` is nil if no node could find the read's starting
    /// ``Bookmark``.
    package let page: TopicPage
    /// The position just after the topic's newest message.
    package let newest: Bookmark

    package init(_ page: TopicPage, newest: Bookmark) {
        self.page = page
        self.newest = newest
    }
}

extension TopicPage {
    /// A copy of the page in which each message carries its number from ``numbers``.
    var withNumberedMessages: TopicPage {
        guard !numbers.isEmpty else { return self }
        var page = self
        page.messages = messages.map { $0.numbered(numbers[$0.sequence]) }
        return page
    }
}
