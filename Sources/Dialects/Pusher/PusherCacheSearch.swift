import Broker
import Model

/// Searches a cache channel's history backwards for the newest event. Client events (events that subscribers send to
/// each other) are skipped.
package struct PusherCacheSearch: Sendable {
    /// How long an event stays in the cache.
    static let lifetime: Duration = .seconds(30 * 60)

    private let topic: TopicName
    /// The search ignores messages after this cursor. If it is nil, the search starts at the newest message.
    private let end: Cursor?
    private var before: Stamp?
    /// The sizes of the history pages that the search has yet to read, in messages. If the pages run out before an
    /// event is found, the search reports a cache miss.
    private var pages: ArraySlice<Int> = [4, 250, 250, 250, 250]
    /// The cached event; nil if none was found.
    package private(set) var found: Record?

    package init(_ topic: TopicName, through end: Cursor? = nil) {
        self.topic = topic
        self.end = end
    }

    /// The command that reads the next page; nil if the search is over.
    package var nextRead: Command? {
        guard let size = pages.first else { return nil }
        var history = Command.History(topic: topic, limit: size)
        history.before = before
        return .history(history)
    }

    /// Examines the reply to ``nextRead``. If the broker refused the read, the search ends. The usual reason for a
    /// refusal is that the topic does not exist yet.
    package mutating func examine(_ reply: Reply, at now: WallTime) {
        guard case .history(_, let page) = reply, let oldest = page.messages.first?.record else { return pages = [] }
        if let newest = page.messages.last(where: { isCached($0.record) })?.record {
            if now - newest.time.wall < Self.lifetime { found = newest }
            pages = []
        } else {
            before = Stamp(time: oldest.time, origin: oldest.origin)
            pages = pages.dropFirst()
        }
    }

    private func isCached(_ record: Record) -> Bool {
        guard let message = record.message, message.header(PusherFrames.senderHeader) == nil else { return false }
        guard let end else { return true }
        let partition = record.partition(of: message)
        return message.offset <= end[partition] || end.isComplete(partition)
    }
}
