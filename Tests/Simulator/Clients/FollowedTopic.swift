import Model

/// What one client has received from one topic.
package struct FollowedTopic {
    private let fromBeginning: Bool
    /// The start position; nil until the first subscription is active.
    package private(set) var start: Cursor?
    /// The current position, after received messages, reported gaps and skipped offsets.
    package private(set) var cursor = Cursor()
    /// The received payloads in order.
    package private(set) var payloads: [String] = []
    private var sessions: [String: Int] = [:]
    private var gaps: [(partition: Partition, range: ClosedRange<UInt64>)] = []

    init(fromBeginning: Bool) {
        self.fromBeginning = fromBeginning
    }

    /// The `since` value for the next subscription, as JSON.
    ///
    /// - Parameter isReduced: whether to shorten the cursor. One entry then replaces the entries for all past processes
    ///   of a node.
    func since(isReduced: Bool) -> String {
        guard start != nil else { return fromBeginning ? #""beginning""# : "null" }
        let entries = (isReduced ? cursor.reduced : cursor).sorted
        return "{" + entries.map { #""\#($0.partition)":\#($0.offset)"# }.joined(separator: ",") + "}"
    }

    /// Records that a subscription has become active at `cursor`. `missed` is the number of messages that were lost
    /// before that position.
    mutating func began(at cursor: Cursor, missed: UInt64) {
        if start == nil { start = cursor }
        for (partition, offset) in cursor.sorted {
            let seen = self.cursor[partition]
            if missed > 0, offset > seen { gaps.append((partition, seen + 1...offset)) }
            self.cursor.advance(partition, to: offset)
        }
    }

    /// Adds a received message. Returns what is wrong with it, or nil.
    mutating func received(_ payload: String, at partition: Partition, _ offset: UInt64, session: Int) -> String? {
        let seen = cursor[partition]
        cursor.advance(partition, to: offset)
        payloads.append(payload)
        let earlier = sessions.updateValue(session, forKey: payload)
        if offset <= seen { return "\(payload) at \(partition) \(offset) came again: \(seen) was seen" }
        if offset != seen + 1 { return "\(payload) at \(partition) \(offset) comes after \(seen), without a gap" }
        // A duplicate is an error only within one session. After the client moves to another node, that node may
        // deliver a different copy of a message that the client has already seen.
        if earlier == session { return "\(payload) came twice" }
        return nil
    }

    /// Adds a reported gap. Returns what is wrong with it, or nil.
    mutating func lost(_ partition: Partition, from: UInt64, to: UInt64) -> String? {
        let seen = cursor[partition]
        gaps.append((partition, from...max(from, to)))
        cursor.advance(partition, to: to)
        return from == seen + 1 && from <= to ? nil : "a gap \(from)-\(to) at \(partition) comes after \(seen)"
    }

    /// Advances past offsets that the node was right to skip, for example those of duplicates.
    mutating func passed(_ cursor: Cursor) {
        for (partition, offset) in cursor.sorted { self.cursor.advance(partition, to: offset) }
    }

    /// The messages of a history that the client should have received but did not.
    package func missing(of history: [ShownMessage]) -> [ShownMessage] {
        let got = Set(payloads)
        return history.filter { message in
            message.offset > (start?[message.partition] ?? 0) && !got.contains(message.payload)
                && !gaps.contains { $0.partition == message.partition && $0.range.contains(message.offset) }
        }
    }
}
