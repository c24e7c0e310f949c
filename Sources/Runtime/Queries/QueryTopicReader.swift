import Broker
import Journal
import Model

/// Reads one topic on behalf of a query's worker process. It runs in the node process, and decides which messages the
/// worker gets.
///
/// Messages are ordered by time, and then by the id of the node process that wrote them.
final class QueryTopicReader {
    private let definition: TopicDefinition
    /// The index of the topic in the query's statistics.
    private let number: Int
    /// The user whose read permission is checked for each row; nil if the user may read all rows.
    private let viewer: Principal?
    private let source: QuerySource
    private let guardian: QueryGuard
    /// The start of the range of messages that the query sees. The range begins after this cursor and ends at the local
    /// sequence number `through`. It does not change while the SQL statement runs.
    private var base = Cursor()
    private var through: UInt64
    /// The cursor up to which a live query has read.
    private var reached = Cursor()

    init(topic number: Int, of task: QueryTask, through: UInt64, source: QuerySource, guardian: QueryGuard)
        throws(QueryStop)
    {
        definition = task.topics[number]
        viewer = task.viewer
        self.number = number
        self.through = through
        self.source = source
        self.guardian = guardian
        if let newest = task.query.newest { base = try start(ofLast: newest) }
    }

    /// The topic's name and message count, for SQLite's planner. If some rows may be hidden from the user, the count is
    /// rounded up to a power of two, so that the user cannot work out how many are hidden.
    func summary() throws(QueryStop) -> (name: String, size: Int) {
        let page = try survey(Cursor(), through: through, limit: 0)
        let rounded = 1 << (Int.bitWidth - page.total.leadingZeroBitCount)
        return (definition.name.text, hidesRows(page) ? rounded : page.total)
    }

    /// Returns an encoded ``MessageBatch``.
    func read(_ request: BatchRequest) throws(QueryStop) -> [UInt8] {
        var cursor: Cursor =
            switch request.start {
            case .pass: base
            case .oldest: Cursor()
            case .newest(let count): try start(ofLast: count)
            case .after(let cursor): cursor
            }
        var batch = MessageBatch.Writer()
        var reader = MessageReader(storage: source.storage)
        var missed: UInt64?
        while true {
            let page = try survey(
                cursor, through: through, from: request.from, until: request.until, limit: request.limit)
            var count = 0
            for location in page.locations {
                guard batch.size < MessageBatch.fullSize else { break }
                try guardian.step(Int(location.size))
                // `append` fails if the message's log file was deleted or compacted after the lookup. After the first
                // failure, look up the message again. After the second failure, skip the message.
                if !append(location, of: page, to: &batch, using: &reader), missed != location.sequence {
                    missed = location.sequence
                    break
                }
                count += 1
            }
            guard count < page.locations.count else { return batch.encoded(next: page.isAtEnd ? nil : page.cursor) }
            for location in page.locations[..<count] {
                cursor.advance(page.partitions[Int(location.partition)], to: location.offset)
            }
            guard batch.size < MessageBatch.fullSize else { return batch.encoded(next: cursor) }
        }
    }

    /// Adds the message at `location` to the batch. Skips deleted rows, and rows that the user may not see. Returns
    /// false if the message is no longer stored there.
    private func append(
        _ location: MessageLocation, of page: SurveyPage, to batch: inout MessageBatch.Writer,
        using reader: inout MessageReader
    ) -> Bool {
        let partition = page.partitions[Int(location.partition)]
        if let record = page.records[location.sequence] {
            guard let message = record.message else { return false }
            if let viewer, message.row?.readers?.include(viewer) == false { return true }
            batch.append(
                time: location.time, offset: location.offset, partition: partition, storedSize: location.payloadSize,
                key: message.key?.utf8, event: message.event.utf8, user: message.publisher.utf8, payload: message.json)
            return true
        }
        return reader.read(location, in: page) { bytes, slices in
            guard isShown(bytes, slices) else { return }
            func part(_ range: Range<Int>) -> UnsafeBufferPointer<UInt8> {
                UnsafeRawBufferPointer(rebasing: bytes[range]).assumingMemoryBound(to: UInt8.self)
            }
            func append(_ json: UnsafeBufferPointer<UInt8>) {
                batch.append(
                    time: location.time, offset: location.offset, partition: partition,
                    storedSize: location.payloadSize, key: slices.key.map(part), event: part(slices.event),
                    user: part(slices.publisher), payload: json)
            }
            guard slices.contentType != .json else { return append(part(slices.payload)) }
            slices.contentType.json(of: Array(part(slices.payload))).withUnsafeBufferPointer(append)
        }
    }

    /// Whether the viewer may see a message. Deleted table rows are hidden from everyone.
    private func isShown(_ bytes: UnsafeRawBufferPointer, _ slices: MessageSlices) -> Bool {
        guard let range = slices.row else { return true }
        if bytes[slices.payload].elementsEqual("null".utf8) { return false }
        guard let viewer else { return true }
        var reader = ByteReader(Array(bytes[range])[...])
        // If the row's list of readers cannot be decoded, hide the row. Users who may read all rows still see it,
        // because they were handled above.
        guard let row = try? RowVersion.decode(from: &reader) else { return false }
        return row.readers?.include(viewer) ?? true
    }

    private func hidesRows(_ page: SurveyPage) -> Bool { page.isRestricted && viewer != nil }

    private func start(ofLast count: Int) throws(QueryStop) -> Cursor {
        try source.start(ofLast: count, definition.name, generation: definition.generation, guardian)
    }

    private func survey(
        _ cursor: Cursor, through: UInt64, from: WallTime? = nil, until: WallTime? = nil, limit: Int
    ) throws(QueryStop) -> SurveyPage {
        var page = SurveyPage(cursor: cursor, through: through)
        // A page is empty if the log has reached its limit on skipped entries before it found a message.
        while true {
            page = try source.survey(
                SurveyRead(
                    topic: definition.name, generation: definition.generation, cursor: page.cursor,
                    through: page.through, from: from, until: until, limit: limit), guardian)
            guard page.isCutShort, page.locations.isEmpty else { break }
            try guardian.check()
        }
        // If the disk rejects writes, some records are not in the log yet, and the page ends before them. Remember
        // where the page ended, so that a live query does not treat those records as already read.
        if page.through < through { self.through = min(self.through, page.through) }
        // The client sees `total` in the query's statistics. Report 0 if the table has rows that the client may not
        // read. The real total would reveal how many such rows exist.
        guardian.figures.sources[number].total = hidesRows(page) ? 0 : UInt64(page.total)
        return page
    }

    // MARK: Live

    /// Marks all messages up to the local sequence number `through` as read. Call this after each execution of a live
    /// query.
    func recordProgress() throws(QueryStop) {
        while true {
            let page = try survey(reached, through: through, limit: 65_536)
            reached = page.cursor
            if page.isAtEnd { return }
        }
    }

    /// Whether there are messages up to `sequence` that the query has not read.
    func hasNewMessages(through sequence: UInt64) throws(QueryStop) -> Bool {
        try !survey(reached, through: sequence, limit: 1).locations.isEmpty
    }

    /// Starts the next execution of the statement. An incremental query reads only new messages.
    func startPass(through sequence: UInt64, isIncremental: Bool) {
        (base, through) = (isIncremental ? reached : Cursor(), sequence)
    }
}
