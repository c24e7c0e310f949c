import Model

/// Says whose topics must refuse new messages because the log's index has reached its memory limit.
package enum IndexShortage: Equatable, Sendable {
    /// The index has room.
    case nobody
    case owners(Set<String>)
    case everybody

    /// Decides whose topics must refuse new messages when the index exceeds `limit`. `usage` is the index memory of
    /// each topic owner. Both are in bytes.
    ///
    /// Heavy users of the index are blocked at once. Light users may continue until they have used up a shared reserve
    /// above the limit (see `reserve(beyond:forUserWith:)`). The heaviest user cannot exhaust that reserve alone.
    package init(usage: [String: Int], limit: Int) {
        let (total, largest) = (usage.values.reduce(0, +), usage.values.max() ?? 0)
        if min(total - limit, total - largest) > reserve(beyond: limit, forUserWith: 0) {
            self = .everybody
        } else {
            self = .owners(Set(usage.filter { reserve(beyond: limit, forUserWith: $0.value) == 0 }.keys))
        }
    }

    /// Whether a topic must refuse new messages. Tables are exempt, because they have their own limit. The node's own
    /// topics and dead-letter topics are exempt, because the node needs them to keep working.
    func stops(_ topic: TopicDefinition) -> Bool {
        switch self {
        case .nobody: return false
        case .owners(let owners): guard owners.contains(topic.owner) else { return false }
        case .everybody: break
        }
        return topic.kind == .stream && !topic.name.isTopLevelSystem && topic.name.deadLetterSource == nil
    }
}

/// Checks a log's index against a memory limit.
///
/// Measuring the index is slow, because it visits every topic. After each measurement, the budget therefore estimates
/// how many more records fit, and measures again once that many have been appended.
package struct IndexBudget: Sendable {
    /// A generous estimate of the bytes that one record adds to the index.
    private static let recordBytes = 256

    private let limit: Int
    /// The local sequence number at which the next measurement is due.
    private var nextMeasurement: UInt64 = 0
    private var shortage = IndexShortage.nobody

    /// - Parameter limit: the memory limit of the index in bytes. Topic owners who use little memory may exceed it by a
    ///   shared reserve.
    package init(limit: Int) { self.limit = limit }

    /// Measures the index if a measurement is due. Returns whose topics must now refuse messages, or nil if that has
    /// not changed.
    ///
    /// - Parameter mayHaveShrunk: whether retention limits were applied since the last call.
    package mutating func update(from log: Log, mayHaveShrunk: Bool) -> IndexShortage? {
        guard log.appendedThrough >= nextMeasurement || (mayHaveShrunk && shortage != .nobody) else { return nil }
        let topics = log.topics.byteCounts
        let total = topics.reduce(0) { $0 + $1.bytes }
        let records = max(limit - total, limit / 16) / Self.recordBytes + 1
        nextMeasurement = log.appendedThrough.addingWithSaturation(UInt64(records))
        let before = shortage
        shortage = .nobody
        if total > limit {
            var usage: [String: Int] = [:]
            for (name, bytes) in topics { usage[log.registry.topic(name)?.owner ?? "", default: 0] += bytes }
            shortage = IndexShortage(usage: usage, limit: limit)
        }
        return shortage == before ? nil : shortage
    }
}
