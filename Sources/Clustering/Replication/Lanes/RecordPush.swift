import Model

/// Decides which of this node's own records to send to a peer next. The records come from memory if the peer is almost
/// up to date, and from the log otherwise.
///
/// This type also queues the data that was read for the peer from the log or from a ring buffer. That data is sent
/// before the records from memory.
package struct RecordPush {
    private enum Source {
        /// The peer has not reported yet which records it has.
        case unstarted
        /// This node sends records from memory. `index` identifies the next record to send. It counts the records that
        /// this process has written, starting at 0.
        case tail(index: Int)
        /// This node sends records from the log, starting at the local sequence number `from`. `isReading` is true
        /// while the node is reading the log.
        case log(from: UInt64, isReading: Bool)
    }

    private var source = Source.unstarted
    /// For each slot (a hash bucket of topics), the position of the last record that has reached the peer or is on its
    /// way. Later records must still be sent.
    private var after = [UInt64](repeating: 0, count: Slot.count)
    /// All of this node's records up to this local sequence number were sent.
    package private(set) var through: UInt64 = 0
    /// Items that were read but not sent yet.
    private var prepared = ItemQueue()
    /// The value that ``through`` will have once all items in `prepared` are sent.
    private var preparedThrough: UInt64 = 0
    /// The number of outdated log reads, whose results must be ignored. A running read becomes outdated when the stream
    /// of records to the peer is restarted.
    private var staleReads = 0
    /// Whether this node skipped records while it read the log for this peer. A record is skipped if the log no longer
    /// retains it. The flag is reset to false when reading reaches the end of the log.
    private var omitsRecords = false
    /// When to retry reading damaged records from the log.
    private var heldUpUntil = MonotonicTime.zero
    /// For each memory topic, the offset of the last message that was sent to the peer. This node reports these offsets
    /// to the peer, and then forgets them.
    private var highWatermarks: [TopicName: HighWatermark] = [:]
    /// Whether records of memory topics may have been evicted before they were sent.
    private var hasSkippedRecords = false
    /// After records were skipped, the peer gets the offsets of all its topics. This is the number of the last of the
    /// ``PublishedTopics`` that was checked for this; nil if no such scan is running.
    private var scanPosition: UInt64?
    /// Whether the next item needs a newer wire format than the peer supports. If so, the peer gets nothing more until
    /// it is upgraded.
    package private(set) var isOutdated = false

    package init() {}

    /// Whether any items from the log or a ring buffer are waiting to be sent.
    package var hasPrepared: Bool { !prepared.isEmpty }

    /// Whether a snapshot of the registry waits for ``resumeSnapshot()``. No records are sent until then.
    var isSnapshotPaused: Bool { prepared.isPaused }

    /// How far this node has read its records for the peer, as a local sequence number. Unlike ``through``, it also
    /// advances while the log omits records.
    var readPosition: UInt64 { if case .log(let from, _) = source { from } else { through } }

    /// The size of the unsent records in bytes; nil if they must come from the log.
    func unsentBytes(in tail: RecordTail) -> Int? {
        guard case .tail(let index) = source else { return nil }
        return tail.byteCount(from: index)
    }

    /// Starts or restarts sending this node's records to the peer. The records come from memory if all of them are
    /// still there, and from the log otherwise.
    ///
    /// - Parameter vector: the records that the peer already has. They are skipped.
    /// - Returns: the local sequence number up to which the peer has this node's records.
    package mutating func start(from vector: VersionVector, of own: Origin, tail: RecordTail) -> UInt64 {
        if case .log(_, true) = source { staleReads += 1 }
        dropPrepared(of: own)
        let positions = vector.positions(of: own)
        after = positions.isEmpty ? [UInt64](repeating: 0, count: Slot.count) : positions
        preparedThrough = 0
        omitsRecords = false
        // The peer may have missed messages of memory topics, which cannot be resent from the log. This flag makes the
        // node send the latest offset of each topic, so that the peer can detect the loss.
        hasSkippedRecords = true
        if zip(after, tail.positionsBefore).allSatisfy({ $0 >= $1 }) {
            source = .tail(index: tail.base)
            through = tail.coveredFrom - 1
        } else {
            source = .log(from: 0, isReading: false)
            through = 0
        }
        return through
    }

    private mutating func dropPrepared(of origin: Origin) {
        prepared.removeAll { item in
            switch item {
            case .record(let record): record.origin == origin && record.position > 0
            case .absent(let run): run.origin == origin
            default: false
            }
        }
    }

    // MARK: Sending

    /// Fills a frame, first with the queued items from the log or a ring buffer, then with this node's records from
    /// memory.
    ///
    /// - Returns: true if the frame is empty because there is nothing left to send. In that case, every record up to
    ///   ``through`` was sent earlier, or was skipped because the peer does not need it.
    package mutating func fill(
        _ body: inout FrameBody, from tail: RecordTail, encoded: inout EncodedRecords, interest: inout PeerInterest
    ) -> Bool {
        while !body.isFull, let item = prepared.first {
            guard item.needs <= body.version else {
                isOutdated = true
                return false
            }
            body.append(item)
            prepared.removeFirst()
        }
        guard prepared.isEmpty else { return false }
        // The batch's last item is now in a frame, so mark the batch as sent. A batch can span several frames. If it
        // were marked earlier, the peer's acknowledgement of the first frame would count for the whole batch.
        through = max(through, preparedThrough)
        let sizeBefore: Int = body.bytes.count
        defer { body.recordBytes += body.bytes.count - sizeBefore }
        return fillFromMemory(&body, from: tail, encoded: &encoded, interest: &interest)
    }

    private mutating func fillFromMemory(
        _ body: inout FrameBody, from tail: RecordTail, encoded: inout EncodedRecords, interest: inout PeerInterest
    ) -> Bool {
        guard case .tail(var position) = source else { return false }
        guard position >= tail.base else {
            source = .log(from: through + 1, isReading: false)
            // The next record is no longer in memory, so continue from the log. Memory topics are not stored in the
            // log, so the peer may miss some of their messages.
            hasSkippedRecords = true
            return false
        }
        // The peer must sync this frame to disk at once if a publisher is waiting for one of its records. The loop
        // below checks this for each record that it adds. It does not check items that are already in the frame, so
        // assume that those need an immediate sync.
        var mayDeferSync = body.isEmpty && body.version >= WireVersions.deferredSyncs
        while position < tail.end, !body.isFull {
            let entry = tail[position]
            guard entry.record.needs <= body.version else {
                isOutdated = true
                break
            }
            position += 1
            through = entry.sequence
            let slot = Int(entry.record.slot.index)
            if entry.record.position == 0 {
                guard let message = entry.record.message, interest.wants(message.topic) else { continue }
                highWatermarks[message.topic] = HighWatermark(
                    topic: message.topic, partition: entry.record.partition(of: message), offset: message.offset)
            } else {
                guard entry.record.position > after[slot] else { continue }
                after[slot] = entry.record.position
            }
            encoded.append(recordAt: position - 1, of: tail, to: &body)
            if !entry.isSyncDeferred { mayDeferSync = false }
        }
        if mayDeferSync, !body.isEmpty, !body.isFull { body.append(.deferSync) }
        source = .tail(index: position)
        return body.isEmpty && !isOutdated
    }

    /// Returns the latest offsets of the topics that the peer subscribes to. The peer uses these offsets to detect lost
    /// messages.
    ///
    /// Normally, the result has only the offsets that changed since the last call. If this node may have skipped
    /// messages while sending to the peer, the next calls return all offsets, a part at a time.
    package mutating func drainHighWatermarks(
        _ interest: inout PeerInterest, topics: PublishedTopics, ledger: any ReplicaLedger
    ) -> [HighWatermark] {
        var scanned: [HighWatermark] = []
        if case .tail = source {
            let names: [TopicName] = scanNext(of: topics).filter { interest.wants($0) }
            scanned = ledger.highWatermarks(of: names)
        }
        guard !highWatermarks.isEmpty else { return scanned }
        for mark in scanned { highWatermarks[mark.topic] = nil }
        let marks = highWatermarks.values.sorted(by: { $0.topic < $1.topic }).filter { interest.wants($0.topic) }
        highWatermarks.removeAll()
        return marks + scanned
    }

    private static let topicsPerScanStep = 2_048

    /// Returns the next topics whose messages may have been skipped. A scan always runs to its end before a new one
    /// starts, so that the last topics get their turn.
    private mutating func scanNext(of topics: PublishedTopics) -> [TopicName] {
        if hasSkippedRecords, scanPosition == nil {
            hasSkippedRecords = false
            scanPosition = 0
        }
        var names: [TopicName] = []
        while names.count < Self.topicsPerScanStep, let position = scanPosition {
            let next = topics.next(after: position)
            if next == nil, !topics.isComplete { break }
            scanPosition = next?.number
            if let next { names.append(next.name) }
        }
        return names
    }

    // MARK: Reading

    /// Returns the next part of the log to read. Returns nil if a read is already running, or if the records to send
    /// are still in memory.
    package mutating func nextRead(of own: Origin, byteLimit: Int, at now: MonotonicTime) -> JournalRead? {
        // Do not start a new read while outdated reads are running. A result does not say which read it belongs to, so
        // `isStale()` simply drops the next `staleReads` results. If a new read finished first, its result would be
        // dropped by mistake.
        guard case .log(let from, false) = source, staleReads == 0, now >= heldUpUntil else { return nil }
        source = .log(from: from, isReading: true)
        return JournalRead(origin: own, from: from, after: after, byteLimit: byteLimit)
    }

    /// Queues the result of a log read for sending to the peer.
    ///
    /// - Parameters:
    ///   - registry: returns the cluster metadata. A snapshot of it is sent first if some metadata records are no
    ///     longer in the log.
    ///   - pause: how long to wait before damaged records are read again.
    /// - Returns: false if the result is outdated and was ignored. That happens if this node started to send its
    ///   records afresh during the read.
    package mutating func prepare(
        _ chunk: JournalChunk, registry: () -> Registry, tail: RecordTail, pause: Duration, at now: MonotonicTime
    ) -> Bool {
        guard !isStale(), case .log(_, true) = source else { return false }
        if chunk.needsSnapshot { prepared.append(snapshotOf: registry()) }
        prepared.append(chunk.items(beyond: &after))
        if chunk.isHeldUp { heldUpUntil = now + pause }
        // Reading the log skips records that have been replaced by newer ones. A skipped record counts as replicated
        // only once the peer has its replacement, which can be anywhere later in the log. So after a skip, leave
        // `preparedThrough` unchanged until a read reaches the end of the log.
        omitsRecords = !chunk.isAtEnd && (chunk.omitsRecords || omitsRecords)
        if !omitsRecords { preparedThrough = chunk.next - 1 }
        // Switch to the records in memory (`tail`) only after reading the log to its end. Switching earlier would hide
        // deletions from the peer, because only the log shows which records have been deleted.
        if chunk.isAtEnd, let position = tail.index(from: chunk.next) {
            source = .tail(index: position)
        } else {
            source = .log(from: chunk.next, isReading: false)
        }
        return true
    }

    /// Notes that a read of the log has failed. The read is retried later.
    package mutating func readFailed() {
        guard !isStale(), case .log(let from, true) = source else { return }
        source = .log(from: from, isReading: false)
    }

    private mutating func isStale() -> Bool {
        guard staleReads > 0 else { return false }
        staleReads -= 1
        return true
    }

    /// Queues the items that answer a request from the peer. This node sends these items before it sends any more of
    /// its own records.
    package mutating func append(_ items: [LaneItem]) { prepared.append(items) }

    /// Queues a snapshot of the registry, as part of the answer to a request from the peer.
    package mutating func append(snapshotOf registry: Registry) { prepared.append(snapshotOf: registry) }

    /// Lets a paused snapshot search the next part of the registry.
    mutating func resumeSnapshot() { prepared.resume() }
}

extension JournalChunk {
    /// Returns the items of this chunk that still have to be sent to the peer.
    ///
    /// - Parameter positions: one position for each slot (hash bucket of topics). Records up to that position need not
    ///   be sent, because the peer has them or they are on their way. This method advances the positions to include the
    ///   returned items.
    func items(beyond positions: inout [UInt64]) -> [LaneItem] {
        var lacking: [LaneItem] = []
        for item in items {
            switch item {
            case .record(let record):
                // Skip the record if the peer already has it, or if it was already sent.
                guard record.position > positions[Int(record.slot.index)] else { continue }
                positions[Int(record.slot.index)] = record.position
                lacking.append(.record(record))
            case .absent(let run):
                positions[Int(run.slot.index)] = run.to
                lacking.append(.absent(run))
            }
        }
        return lacking
    }
}
