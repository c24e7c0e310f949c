import Model

/// A request for the locations of a topic's messages on disk. The caller reads the messages itself, outside the log's
/// thread.
package struct SurveyRead: Sendable {
    package let topic: TopicName
    package let generation: UInt32
    /// The survey returns only messages after this cursor.
    package let cursor: Cursor
    /// The highest local sequence number to include. The log replies only after it has appended all records up to this
    /// number.
    package var through: UInt64
    /// The survey returns only messages with a time between `from` and `until`.
    package let from: WallTime?
    package let until: WallTime?
    /// The maximum number of messages to return.
    package let limit: Int

    package init(
        topic: TopicName, generation: UInt32, cursor: Cursor, through: UInt64, from: WallTime? = nil,
        until: WallTime? = nil, limit: Int
    ) {
        self.topic = topic
        self.generation = generation
        self.cursor = cursor
        self.through = through
        self.from = from
        self.until = until
        self.limit = limit
    }
}

/// The locations of a topic's next messages, ordered by (time, origin). Expired, duplicate and damaged messages are
/// left out.
package struct SurveyPage: Sendable {
    package var locations: [MessageLocation] = []
    /// The partitions and files that hold this page's messages. Each ``MessageLocation`` refers to them by index.
    package var partitions: [Partition] = []
    package var files: [String] = []
    /// The messages that are only in memory, by local sequence number. A topic can have messages both in memory and on
    /// disk.
    package var records: [UInt64: Record] = [:]
    /// The cursor after the last message that was returned or skipped.
    package var cursor: Cursor
    /// The highest local sequence number that the survey covers. Later records are ignored.
    package let through: UInt64
    package var isAtEnd = false
    /// Whether the page has ended early because of ``LogSettings/skipLimit``. If such a page is empty, ``total`` can be
    /// missing too. Continue at ``cursor``.
    package var isCutShort = false
    /// The total number of messages in the topic.
    package var total = 0
    /// Whether ``total`` includes table rows that only some users may read.
    package var isRestricted = false

    /// Creates an empty page.
    package init(cursor: Cursor, through: UInt64) {
        self.cursor = cursor
        self.through = through
    }
}

/// The location of one message on disk.
package struct MessageLocation: Sendable {
    package let sequence: UInt64
    package let time: HybridTime
    package let offset: UInt64
    package let partition: Int32
    package let file: Int32
    package let position: UInt32
    package let size: UInt32
    package let payloadSize: UInt32
}

extension Log {
    /// Returns the locations of a topic's messages. Returns nil if the log has not yet appended all records up to
    /// `read.through`.
    package mutating func survey(_ read: SurveyRead, at now: WallTime) -> SurveyPage? {
        guard appendedThrough >= read.through else { return nil }
        let key = TopicGeneration(name: read.topic, generation: read.generation)
        var page = SurveyPage(cursor: read.cursor, through: read.through)
        var budget = SkipBudget(limit: settings.skipLimit)
        guard enforceRetention(on: key, at: now, budget: &budget) else {
            page.isCutShort = true
            return page
        }
        guard let topic = topics[key] else {
            page.isAtEnd = true
            return page
        }
        page.total = topic.count
        page.isRestricted = topic.rows.isRestricted
        page.partitions = topic.partitions.map(\.partition)
        var walks: [SurveyWalk] = []
        for (number, partition) in topic.partitions.enumerated() {
            let walk = SurveyWalk(partition, number: number, read)
            if walk.next < walk.end { walks.append(walk) }
        }
        var files: [UInt32: Int32] = [:]
        while page.locations.count < read.limit, !budget.isExhausted, let index = Self.earliest(walks, topic) {
            let number = walks[index].number
            let entry = topic.partitions[number][walks[index].next]
            walks[index].next += 1
            if walks[index].next == walks[index].end { walks.remove(at: index) }
            page.cursor.advance(topic.partitions[number].partition, to: entry.offset)
            // A reader sees a table as it was when the read started. So if a row has changed since then, the reader
            // still gets the old version.
            let isHidden =
                entry.flags.isSuperset(of: .superseded)
                ? topic.rows.isSuperseded(entry.sequence, by: read.through) : entry.flags.contains(.hiddenFromHistory)
            guard !entry.isExpired(at: now), !isHidden, !entry.flags.contains(.damaged) else {
                budget.spend()
                continue
            }
            var file: Int32 = 0
            if entry.segment == 0 {
                guard let record = topic.ring?.record(at: entry.sequence)?.record else { continue }
                page.records[entry.sequence] = record
            } else if let known = files[entry.segment] {
                file = known
            } else {
                guard let segment = segments.find(entry.segment) else { continue }
                file = Int32(page.files.count)
                page.files.append(segment.name)
                files[entry.segment] = file
            }
            page.locations.append(
                MessageLocation(
                    sequence: entry.sequence, time: entry.time, offset: entry.offset, partition: Int32(number),
                    file: file,
                    position: entry.position, size: entry.size, payloadSize: entry.payloadSize))
        }
        page.isAtEnd = walks.isEmpty
        page.isCutShort = budget.isExhausted && !page.isAtEnd
        return page
    }

    private static func earliest(_ walks: [SurveyWalk], _ topic: MessageIndex) -> Int? {
        guard walks.count > 1 else { return walks.isEmpty ? nil : 0 }
        func stamp(_ walk: SurveyWalk) -> Stamp {
            let partition = topic.partitions[walk.number]
            return Stamp(time: partition[walk.next].time, origin: partition.partition.origin)
        }
        var best = 0
        for index in 1..<walks.count where stamp(walks[index]) < stamp(walks[best]) { best = index }
        return best
    }
}

/// The progress in one partition.
private struct SurveyWalk {
    let number: Int
    var next: Int
    let end: Int

    init(_ partition: PartitionIndex, number: Int, _ read: SurveyRead) {
        self.number = number
        let seen = read.cursor[partition.partition]
        next = partition.firstIndex { $0.offset > seen }
        if let from = read.from { next = max(next, partition.firstIndex { $0.time.wall >= from }) }
        var end = partition.firstIndex { $0.sequence > read.through }
        if let until = read.until { end = min(end, partition.firstIndex { $0.time.wall > until }) }
        self.end = max(next, end)
    }
}
