import Model

/// The topic owners who are blocked because the log's index has reached its memory limit, or has grown too much while a
/// node is short of memory. Their topics refuse new messages, unless ``IndexShares`` makes an exception.
package enum IndexShortage: Equatable, Sendable {
    /// The index has room.
    case nobody
    case owners(Set<String>)
    case everybody

    /// How often the threshold for blocking an owner halves before everybody is blocked.
    private static let stepCount = 8

    /// Decides which topic owners to block when the index exceeds its memory limit.
    ///
    /// An owner who uses at least 5% of the limit is blocked at once. Once the streams are 25% over the limit, this
    /// threshold halves in eight steps. At 50% over the limit, everybody is blocked. A user can fill the topics of
    /// other owners too, but each of them can grow only until it is measured above the threshold.
    ///
    /// Tables cannot lower the threshold, because nothing here stops them. Neither can the largest owner alone, whose
    /// records may come from a node with more memory.
    ///
    /// - Parameters:
    ///   - usage: how many bytes of the index each owner uses.
    ///   - tableBytes: how many of all these bytes belong to tables.
    ///   - limit: the memory limit of the index, in bytes.
    package init(usage: [String: Int], tableBytes: Int = 0, limit: Int) {
        let (total, largest) = (usage.values.reduce(0, +), usage.values.max() ?? 0)
        self.init(usage: usage, overuse: min(total - tableBytes - limit, total - largest), limit: limit)
    }

    /// Like ``init(usage:tableBytes:limit:)``, but judges the growth since a node has become short of memory, as if the
    /// index had reached its limit then.
    package init(growth: [String: Int], limit: Int) {
        self.init(usage: growth, overuse: growth.values.reduce(0, +) - (growth.values.max() ?? 0), limit: limit)
    }

    /// - Parameter overuse: how many bytes beyond the limit lower the threshold.
    private init(usage: [String: Int], overuse: Int, limit: Int) {
        let margin = max(1, reserve(beyond: limit, forUserWith: 0))
        let excess = overuse - margin
        if excess >= margin {
            self = .everybody
        } else {
            let halvings = excess < 0 ? 0 : 1 + excess * Self.stepCount / margin
            self = .owners(Set(usage.filter { reserve(beyond: limit, forUserWith: $0.value << halvings) == 0 }.keys))
        }
    }

    /// Returns a shortage that blocks the owners of both shortages.
    fileprivate func union(_ other: IndexShortage) -> IndexShortage {
        switch (self, other) {
        case (.everybody, _), (_, .everybody): .everybody
        case (.owners(let owners), .owners(let others)): .owners(owners.union(others))
        case (_, .nobody), (.nobody, .owners([])): self
        case (.nobody, _): other
        }
    }

    /// Whether the shortage applies to a topic. Tables are exempt, because they have their own limit. The node's own
    /// topics are exempt, because the node needs them to keep working. Dead-letter topics are not exempt.
    func stops(_ topic: TopicDefinition) -> Bool {
        switch self {
        case .nobody: return false
        case .owners(let owners): guard owners.contains(topic.owner) else { return false }
        case .everybody: break
        }
        return topic.kind == .stream && !topic.name.isTopLevelSystem
    }
}

/// The room that publishers share while the log's index is above its memory limit: a quarter of that limit.
package struct IndexReserve: Equatable, Sendable {
    /// How many bytes each publisher may add at once, and again every day: a sixteenth of the remaining room, but at
    /// least 1/64 of the whole reserve.
    let shareBytes: Int
    /// Whether the topics of blocked owners may use the reserve.
    let isAvailable: Bool
    /// Whether at least half of the reserve is gone.
    let isLow: Bool

    /// - Parameters:
    ///   - streamBytes: how many bytes of the index belong to streams. Tables do not count, because nothing here stops
    ///     them.
    ///   - isShortOfMemory: whether a node of the cluster is short of memory.
    package init(streamBytes: Int, limit: Int, isShortOfMemory: Bool = false) {
        let size = reserve(beyond: limit, forUserWith: 0)
        let room = size - max(0, streamBytes - limit)
        shareBytes = max(1, size / 64, room / 16)
        isAvailable = room > 0 && !isShortOfMemory
        isLow = room <= size / 2
    }
}

/// Checks whether a log's index fits within a memory limit.
///
/// Measuring the index requires visiting every topic. The work is split into short steps, so that the log can write and
/// read in between. After each measurement, this type estimates how many more records fit. It measures again when the
/// log has appended that many.
///
/// While a node of the cluster is short of memory, each owner's part of the index may grow by only 5% of the limit.
/// Topics whose retention drops as much as they receive keep working.
package struct IndexBudget: Sendable {
    /// The minimum number of topics that one step visits.
    package static let topicsPerStep = 2_048
    /// How many extra topics a measurement step visits for each record appended since the previous step. The busier the
    /// log is, the fewer steps it takes to measure the index's memory.
    private static let topicsPerRecord = 16
    /// A generous estimate of the bytes that one record adds to the index. Most records add far less, but a topic's
    /// first row or message id creates a whole ``MessageIndex``.
    private static let recordBytes = 1_024

    private let limit: Int
    /// The local sequence number at which the next measurement is due.
    private var nextMeasurement: UInt64 = 0
    /// The log's last local sequence number at the time of the previous measurement step.
    private var lastStep: UInt64 = 0
    private var measurement: Measurement?
    private var shortage = IndexShortage.nobody
    /// The room above the limit at the last measurement; nil if the index was within its limit.
    package private(set) var reserve: IndexReserve?
    /// Whether old messages may have been removed since the last measurement began. If so, the measured size may be too
    /// high.
    private var isOutdated = false
    private var isAnyNodeShortOfMemory = false
    /// How many bytes each owner used at the first measurement during a node's shortage of memory; nil before that.
    private var baseline: [String: Int]?

    /// One pass over the topics to add up the memory of their indexes. The pass takes several steps. If a topic is
    /// removed between two steps, the list of topics is reordered, and the pass can miss one. The next pass corrects
    /// this.
    private struct Measurement {
        /// The position in ``MessageIndexes/byteCounts`` of the next topic to measure.
        var position = 0
        var total = 0
        /// How many bytes each topic owner uses. It is nil if only the total is measured, which is faster because no
        /// owners have to be looked up.
        var usage: [String: Int]?
        /// The part of `usage` that belongs to tables.
        var tableBytes = 0
    }

    /// - Parameter limit: the soft memory limit of the index in bytes. The index can grow beyond it, because topics
    ///   whose owners use little memory keep accepting messages for a while. See ``IndexShortage``.
    package init(limit: Int) { self.limit = limit }

    /// Whether the caller must call ``update(from:mayHaveShrunk:)`` again soon. True in two cases:
    /// - A measurement is in progress.
    /// - Some topics refuse messages for lack of memory, and memory may have been freed since the last measurement.
    package var isMeasuring: Bool { measurement != nil || mustRepeat }

    private var mustRepeat: Bool { isOutdated && shortage != .nobody }

    /// Tells the budget whether this node or a peer is short of memory.
    package mutating func setShortOfMemory(_ isShort: Bool) {
        guard isShort != isAnyNodeShortOfMemory else { return }
        (isAnyNodeShortOfMemory, baseline, nextMeasurement) = (isShort, nil, 0)
    }

    /// Measures how much memory the index uses. A measurement takes several calls, and each call does one step. Between
    /// measurements, a call does nothing.
    ///
    /// - Parameter mayHaveShrunk: whether retention limits were applied since the previous call.
    /// - Returns: the users whose topics must refuse new messages because memory is short; nil if this has not changed.
    package mutating func update(from log: Log, mayHaveShrunk: Bool) -> IndexShortage? {
        if mayHaveShrunk { isOutdated = true }
        if measurement == nil {
            guard log.appendedThrough >= nextMeasurement || mustRepeat else { return nil }
            isOutdated = false
            measurement = Measurement(usage: shortage == .nobody && !isAnyNodeShortOfMemory ? nil : [:])
            lastStep = log.appendedThrough
        }
        let appended = Int(UInt32(clamping: log.appendedThrough - min(lastStep, log.appendedThrough)))
        lastStep = log.appendedThrough
        let topicCount = Self.topicsPerStep + appended * Self.topicsPerRecord
        guard var result = advance(by: topicCount, in: log) else { return nil }
        if result.total > limit || isAnyNodeShortOfMemory, result.usage == nil {
            // Some owners may have to be blocked. Measure again, and this time count the usage of each owner.
            measurement = Measurement(usage: [:])
            guard let withOwners = advance(by: topicCount, in: log) else { return nil }
            result = withOwners
        }
        let room = isAnyNodeShortOfMemory ? 0 : limit - result.total
        let records = max(room, limit / 8) / Self.recordBytes + 1
        nextMeasurement = log.appendedThrough.addingWithSaturation(UInt64(records))
        let before = shortage
        shortage =
            result.total > limit
            ? IndexShortage(usage: result.usage ?? [:], tableBytes: result.tableBytes, limit: limit) : .nobody
        let streamBytes = result.total - result.tableBytes
        reserve =
            result.total > limit
            ? IndexReserve(streamBytes: streamBytes, limit: limit, isShortOfMemory: isAnyNodeShortOfMemory) : nil
        if isAnyNodeShortOfMemory {
            shortage = shortage.union(IndexShortage(growth: growth(to: result.usage ?? [:]), limit: limit))
        }
        return shortage == before ? nil : shortage
    }

    /// How much each owner's usage has grown since the baseline. The first call sets the baseline.
    private mutating func growth(to usage: [String: Int]) -> [String: Int] {
        let baseline = baseline ?? usage
        self.baseline = baseline
        return usage.reduce(into: [:]) { $0[$1.key] = max(0, $1.value - (baseline[$1.key] ?? 0)) }
    }

    /// Adds the index sizes of the next `topicCount` topics to the running measurement. Returns the measurement once it
    /// covers all topics, and nil until then.
    private mutating func advance(by topicCount: Int, in log: Log) -> Measurement? {
        guard var pass = measurement.take() else { return nil }
        let topics = log.topics.byteCounts
        let end = min(topics.count, pass.position + topicCount)
        while pass.position < end {
            let (name, bytes) = topics[pass.position]
            pass.position += 1
            pass.total += bytes
            guard pass.usage != nil else { continue }
            let topic = log.registry.topic(name)
            pass.usage?[topic?.owner ?? "", default: 0] += bytes
            if topic?.kind == .table { pass.tableBytes += bytes }
        }
        guard pass.position < topics.count else { return pass }
        measurement = pass
        return nil
    }
}
