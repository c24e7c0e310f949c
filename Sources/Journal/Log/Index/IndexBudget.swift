import Model

/// Whose topics take no new messages, because the log's index has used up its memory.
package enum IndexShortage: Equatable, Sendable {
    /// The index has room.
    case nobody
    case owners(Set<String>)
    case everybody

    /// Decides who must stop, if the index is above `limit`. All numbers are bytes.
    ///
    /// Owners who use little keep a reserve (see `reserve(beyond:forUserWith:)`). The largest owner cannot use up this
    /// reserve alone, however far it has exceeded the limit before it was stopped.
    package init(usage: [String: Int], limit: Int) {
        let (total, largest) = (usage.values.reduce(0, +), usage.values.max() ?? 0)
        if min(total - limit, total - largest) > reserve(beyond: limit, forUserWith: 0) {
            self = .everybody
        } else {
            self = .owners(Set(usage.filter { reserve(beyond: limit, forUserWith: $0.value) == 0 }.keys))
        }
    }

    /// Whether a topic must refuse new messages. Tables have a limit of their own, and the node needs its own topics
    /// and the dead letters to keep working.
    func stops(_ topic: TopicDefinition) -> Bool {
        switch self {
        case .nobody: return false
        case .owners(let owners): guard owners.contains(topic.owner) else { return false }
        case .everybody: break
        }
        return topic.kind == .stream && !topic.name.isTopLevelSystem && topic.name.deadLetterSource == nil
    }
}

/// Compares the memory of a log's index with a limit.
///
/// A measurement visits every topic. So the budget measures only when the new records could have filled the free room.
package struct IndexBudget: Sendable {
    /// A generous estimate of the bytes that one record adds to the index.
    private static let recordBytes = 256

    private let limit: Int
    /// The local sequence number at which the next measurement is due.
    private var nextMeasurement: UInt64 = 0
    private var shortage = IndexShortage.nobody

    /// - Parameter limit: the memory for the index in bytes, without the reserve.
    package init(limit: Int) { self.limit = limit }

    /// Measures the index if that is due. Returns the shortage if it has changed.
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
