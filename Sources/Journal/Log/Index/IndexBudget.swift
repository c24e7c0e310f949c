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
/// A measurement visits every topic. It therefore runs in short steps, so that the log can write and read in between.
/// After each measurement, the budget estimates how many more records fit, and measures again once that many have been
/// appended.
package struct IndexBudget: Sendable {
    /// The minimum number of topics that one step visits.
    package static let topicsPerStep = 2_048
    /// How many more topics a step visits for each record that was appended since the previous step. This makes a
    /// measurement keep up with a busy log.
    private static let topicsPerRecord = 16
    /// A generous estimate of the bytes that one record adds to the index.
    private static let recordBytes = 256

    private let limit: Int
    /// The local sequence number at which the next measurement is due.
    private var nextMeasurement: UInt64 = 0
    /// The local sequence number at the previous step.
    private var lastStep: UInt64 = 0
    private var measurement: Measurement?
    private var shortage = IndexShortage.nobody

    /// One pass over the topics. If an index is removed between two steps, the pass can miss the index that takes its
    /// position. The next measurement corrects this.
    private struct Measurement {
        /// The position of the next topic in ``MessageIndexes/byteCounts``.
        var position = 0
        var total = 0
        /// The bytes of each owner; nil if this pass does not look up owners, which is slow.
        var usage: [String: Int]?
    }

    /// - Parameter limit: the memory limit of the index in bytes. Topic owners who use little memory may exceed it by a
    ///   shared reserve.
    package init(limit: Int) { self.limit = limit }

    /// Whether a measurement is unfinished. If so, call ``update(from:mayHaveShrunk:)`` again soon.
    package var isMeasuring: Bool { measurement != nil }

    /// Does one step of a measurement, if one is due or unfinished. Returns whose topics must now refuse messages, or
    /// nil if that has not changed.
    ///
    /// - Parameter mayHaveShrunk: whether retention limits were applied since the last call.
    package mutating func update(from log: Log, mayHaveShrunk: Bool) -> IndexShortage? {
        if measurement == nil {
            guard log.appendedThrough >= nextMeasurement || (mayHaveShrunk && shortage != .nobody) else { return nil }
            measurement = Measurement(usage: shortage == .nobody ? nil : [:])
            lastStep = log.appendedThrough
        }
        let appended = Int(UInt32(clamping: log.appendedThrough - min(lastStep, log.appendedThrough)))
        lastStep = log.appendedThrough
        let topicCount = Self.topicsPerStep + appended * Self.topicsPerRecord
        guard var result = advance(by: topicCount, in: log) else { return nil }
        if result.total > limit, result.usage == nil {
            // Measure again, to find out whose topics fill the index.
            measurement = Measurement(usage: [:])
            guard let withOwners = advance(by: topicCount, in: log) else { return nil }
            result = withOwners
        }
        let records = max(limit - result.total, limit / 16) / Self.recordBytes + 1
        nextMeasurement = log.appendedThrough.addingWithSaturation(UInt64(records))
        let before = shortage
        shortage = result.total > limit ? IndexShortage(usage: result.usage ?? [:], limit: limit) : .nobody
        return shortage == before ? nil : shortage
    }

    /// Visits the next topics. Returns the measurement if it is now finished.
    private mutating func advance(by topicCount: Int, in log: Log) -> Measurement? {
        guard var pass = measurement.take() else { return nil }
        let topics = log.topics.byteCounts
        let end = min(topics.count, pass.position + topicCount)
        while pass.position < end {
            let (name, bytes) = topics[pass.position]
            pass.position += 1
            pass.total += bytes
            if pass.usage != nil { pass.usage?[log.registry.topic(name)?.owner ?? "", default: 0] += bytes }
        }
        guard pass.position < topics.count else { return pass }
        measurement = pass
        return nil
    }
}
