import Model

/// The topic owners who are blocked because the log's index has reached its memory limit. Their topics refuse new
/// messages.
package enum IndexShortage: Equatable, Sendable {
    /// The index has room.
    case nobody
    case owners(Set<String>)
    case everybody

    /// Decides which topic owners to block when the index exceeds its memory limit. The topics of a blocked owner
    /// refuse new messages.
    ///
    /// An owner who uses at least 5% of the limit is blocked at once (see `reserve(beyond:forUserWith:)`). The other
    /// owners are blocked only when both of these conditions hold:
    /// - The index is more than 25% over the limit.
    /// - All owners except the largest together use more than 25% of the limit. This condition keeps a single owner
    ///   from blocking everybody.
    ///
    /// - Parameters:
    ///   - usage: how many bytes of the index each owner uses.
    ///   - limit: the memory limit of the index, in bytes.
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
    /// A step of the measurement visits this many extra topics for each record that was appended since the previous
    /// step. So the busier the log is, the faster the index is measured.
    private static let topicsPerRecord = 16
    /// A generous estimate of the bytes that one record adds to the index.
    private static let recordBytes = 256

    private let limit: Int
    /// The local sequence number at which the next measurement is due.
    private var nextMeasurement: UInt64 = 0
    /// The log's last local sequence number at the time of the previous measurement step.
    private var lastStep: UInt64 = 0
    private var measurement: Measurement?
    private var shortage = IndexShortage.nobody
    /// Whether retention limits were applied after the last measurement began. Its result may then be too high.
    private var isOutdated = false

    /// One pass over the topics, done in several steps. If an index is removed between two steps, another index moves
    /// into its slot, and the pass can miss the moved one. The next measurement corrects this.
    private struct Measurement {
        /// The position in ``MessageIndexes/byteCounts`` of the next topic to measure.
        var position = 0
        var total = 0
        /// How many bytes each topic owner uses; nil if this measurement skips the owners, which are slow to look up.
        var usage: [String: Int]?
    }

    /// - Parameter limit: the memory limit of the index in bytes. The index can grow beyond the limit, because topic
    ///   owners who use little memory may keep adding messages for a while. See ``IndexShortage``.
    package init(limit: Int) { self.limit = limit }

    /// Whether a measurement is unfinished or outdated. If so, call ``update(from:mayHaveShrunk:)`` again soon.
    package var isMeasuring: Bool { measurement != nil || mustRepeat }

    private var mustRepeat: Bool { isOutdated && shortage != .nobody }

    /// Measures the index's memory, one step per call. Does nothing unless a measurement is due or unfinished.
    ///
    /// - Parameter mayHaveShrunk: whether retention limits were applied since the last call.
    /// - Returns: the owners whose topics must now refuse messages, or nil if nothing has changed.
    package mutating func update(from log: Log, mayHaveShrunk: Bool) -> IndexShortage? {
        if mayHaveShrunk { isOutdated = true }
        if measurement == nil {
            guard log.appendedThrough >= nextMeasurement || mustRepeat else { return nil }
            isOutdated = false
            measurement = Measurement(usage: shortage == .nobody ? nil : [:])
            lastStep = log.appendedThrough
        }
        let appended = Int(UInt32(clamping: log.appendedThrough - min(lastStep, log.appendedThrough)))
        lastStep = log.appendedThrough
        let topicCount = Self.topicsPerStep + appended * Self.topicsPerRecord
        guard var result = advance(by: topicCount, in: log) else { return nil }
        if result.total > limit, result.usage == nil {
            // The index is over its limit. Measure again, and this time count the usage of each topic owner.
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
