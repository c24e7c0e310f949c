import Model

extension Log {
    /// Appends records, which must be in the order of their local sequence numbers. Records of memory topics are kept
    /// in memory; all others are written to disk.
    ///
    /// Either the whole batch is appended or nothing. After an error the caller can retry with the same batch.
    package mutating func append(_ batch: [Sequenced]) throws(StorageError) {
        guard let last = batch.last else { return }
        if let failure { throw failure }
        var (previous, size, count) = (appendedThrough, SegmentFormat.batchHeaderSize, 0)
        for index in batch.indices {
            precondition(batch[index].sequence > previous, "local sequence numbers must increase")
            previous = batch[index].sequence
            guard !batch[index].record.isOfMemory else { continue }
            size += RecordBuffer.cost(of: batch[index].record)
            count += 1
        }
        var writer = BatchWriter(reservingCapacity: size, frames: count)
        for index in batch.indices where !batch[index].record.isOfMemory {
            writer.append(batch[index].record, sequence: batch[index].sequence)
        }
        let wasDurable = durableThrough == appendedThrough
        if writer.isEmpty {
            for sequenced in batch { keepInMemory(sequenced) }
            appendedThrough = last.sequence
            if wasDurable { syncProgress.advance(to: durable, through: last.sequence) }
            return
        }
        let number = try write(&writer)
        let frames = writer.frames
        let base = segments[number].size
        addToIndexes(batch, frames: frames, in: number, at: base)
        cache.append(batch, limit: settings.cacheBytes)
        segments[number].mark(sequence: frames[0].sequence, position: base)
        segments[number].size = base + frames[frames.count - 1].position + frames[frames.count - 1].size
        appendedThrough = last.sequence
    }

    /// Appends a batch to the active segment. Returns the segment's number.
    private mutating func write(_ writer: inout BatchWriter) throws(StorageError) -> UInt32 {
        do { return try writeBatch(&writer) } catch {
            if error == .full { reserve.markDiskFull() }
            throw error
        }
    }

    private mutating func writeBatch(_ writer: inout BatchWriter) throws(StorageError) -> UInt32 {
        let firstSequence = writer.frames[0].sequence
        try segments.cleanTail(in: storage)
        // Keep using the active segment if it is empty, or if it has both a salt and room for this batch. Otherwise
        // start a new one. Segments written by older builds have no salt (see `BatchSalt`).
        var isNew = true
        if let active = segments.active,
            active.size == SegmentFormat.headerSize
                || (active.salt != nil && active.size + writer.length <= settings.segmentBytes)
        {
            isNew = false
        }
        if isNew { try startSegment(at: firstSequence) }
        let number = segments.activeNumber
        segments[number].salt = salt
        let bytes = writer.encoded(durable: durable, salt: salt)
        do {
            try storage.append(bytes, to: segments[number].name)
        } catch {
            segments.markTailDirty()
            throw error
        }
        return number
    }

    /// Closes the active segment and starts a new one, so that the old file no longer changes.
    mutating func endSegment() throws(StorageError) {
        try segments.cleanTail(in: storage)
        guard let active = segments.active, active.size > SegmentFormat.headerSize else { return }
        try startSegment(at: appendedThrough + 1)
    }

    private mutating func startSegment(at sequence: UInt64) throws(StorageError) {
        let name = SegmentFormat.name(of: sequence)
        do {
            do { try storage.create(name) } catch StorageError.exists { try storage.truncate(name, to: 0) }
            try storage.append(SegmentFormat.header(after: segments.end), to: name)
        } catch {
            // A segment without a header is useless. The next attempt creates the file again.
            do { try storage.remove(name) } catch StorageError.missing {} catch {}
            throw error
        }
        segments.append(firstSequence: sequence, size: SegmentFormat.headerSize)
        syncProgress.markDirectoryDirty()
    }

    /// Adds a batch to the indexes after it was written.
    ///
    /// - Parameters:
    ///   - frames: one frame for each record that was written to disk. Records of memory topics have no frame.
    ///   - base: where the batch begins in the segment.
    private mutating func addToIndexes(
        _ batch: [Sequenced], frames: [BatchWriter.Frame], in number: UInt32, at base: Int
    ) {
        var (start, nextFrame) = (0, 0)
        while start < batch.count {
            guard !batch[start].record.isOfMemory else {
                keepInMemory(batch[start])
                start += 1
                continue
            }
            let frame = frames[nextFrame]
            addToIndexes(
                batch[start].record, sequence: frame.sequence, in: number, position: base + frame.position,
                size: frame.size)
            if batch[start].changesTopic, let definition = batch[start].transition?.after { registry.share(definition) }
            let count = batch.endOfBurst(from: start) - start
            if count > 1 {
                addToIndexes(
                    restOfBurst: batch[start + 1..<start + count], frames: frames[nextFrame + 1..<nextFrame + count],
                    in: number, at: base)
            }
            start += count
            nextFrame += count
        }
    }

    /// Indexes all messages of a burst except the first (see `endOfBurst(from:)`). The messages belong to the same
    /// journal and topic, so one lookup is enough for all of them.
    private mutating func addToIndexes(
        restOfBurst burst: ArraySlice<Sequenced>, frames: ArraySlice<BatchWriter.Frame>, in number: UInt32, at base: Int
    ) {
        guard let last = burst.last, let message = last.record.message else { return }
        segments[number].add(last.record, sequence: last.sequence, count: burst.count)
        vector.advance(last.record.origin, last.record.slot, to: last.record.position)
        epochs.observe(last.record.origin, at: last.record.time)
        // The first message of the burst has created the topic's index, unless the topic was deleted.
        let key = TopicGeneration(name: message.topic, generation: message.generation)
        guard let topic = topics.position(of: key) else { return }
        let bytes = topics[valueAt: topic].append(
            restOfBurst: burst, of: last.record.partition(of: message), frames: frames, segment: number, at: base)
        segments[number].liveBytes += bytes
    }

    /// Adds a record that is on disk to the indexes.
    mutating func addToIndexes(
        _ record: Record, sequence: UInt64, in number: UInt32, position: Int, size: Int, holeAfter: UInt64? = nil
    ) {
        segments[number].add(record, sequence: sequence)
        vector.advance(record.origin, record.slot, to: record.position)
        // `record.seen` is the number of topic and membership changes that the record's writer had written before it.
        // This node accepts a record only after it has all those changes. So mark them as received, even if they have
        // since been damaged on disk.
        if record.position > 0 { vector.advance(record.origin, .system, to: record.seen) }
        epochs.observe(record.origin, at: record.time)
        switch record.body {
        case .message(let message):
            if message.messageID != nil { recentIDs.add(record.time, sequence: sequence) }
            index(
                message, of: record, sequence: sequence, in: number, position: position, size: size,
                holeAfter: holeAfter)
        case .topic(let change):
            merge(change, stamp: Stamp(time: record.time, origin: record.origin))
            segments[number].systemBytes += size
        case .member(let member):
            registry.merge(member, stamp: Stamp(time: record.time, origin: record.origin))
            segments[number].systemBytes += size
        case .departure(let departure):
            registry.merge(departure, stamp: Stamp(time: record.time, origin: record.origin))
            segments[number].systemBytes += size
        case .schedule(let change):
            registry.merge(change, stamp: Stamp(time: record.time, origin: record.origin))
            segments[number].systemBytes += size
        case .purge(let purge):
            merge(purge, madeAt: record.time)
            segments[number].systemBytes += size
        }
    }

    private mutating func index(
        _ message: Message, of record: Record, sequence: UInt64, in number: UInt32, position: Int, size: Int,
        holeAfter: UInt64?
    ) {
        let key = TopicGeneration(name: message.topic, generation: message.generation)
        // If the topic has an index, the topic still exists: deleting a topic also removes its index. So check for the
        // index first, and ask the registry only if there is none.
        if let topic = topics.position(of: key) {
            let isNew = topics[valueAt: topic].append(
                message, of: record, sequence: sequence, segment: number, position: position, size: size,
                holeAfter: holeAfter)
            if isNew { segments[number].liveBytes += size }
        } else if registry.ended(message.topic) < message.generation {
            var topic = topics.empty
            let isNew = topic.append(
                message, of: record, sequence: sequence, segment: number, position: position, size: size,
                holeAfter: holeAfter)
            if isNew { segments[number].liveBytes += size }
            topics[key] = topic
            earlyGenerations.track(key, in: registry)
        }
    }

    private mutating func keepInMemory(_ sequenced: Sequenced) {
        guard let message = sequenced.record.message else { return }
        let key = TopicGeneration(name: message.topic, generation: message.generation)
        guard let index = topics.position(of: key) else {
            // The topic has no index. Either this is its first message, or the topic was deleted.
            guard registry.ended(message.topic) < message.generation else { return }
            let ring = RecordBuffer(owner: registry.topic(message.topic)?.owner ?? "")
            topics[key] = MessageIndex(deduplication: deduplication, ring: ring)
            earlyGenerations.track(key, in: registry)
            keepInMemory(sequenced)
            return topics.shrink(key)
        }
        epochs.observe(sequenced.record.origin, at: sequenced.record.time)
        if sequenced.isLost {
            let partition = sequenced.record.partition(of: message)
            return topics[valueAt: index].advanceHead(
                of: partition, to: message.offset, time: sequenced.record.time, sequence: sequenced.sequence)
        }
        var dropped = DeadBytes()
        let owner: String = topics[valueAt: index].ring?.owner ?? registry.topic(message.topic)?.owner ?? ""
        let (isNew, change) = topics[valueAt: index].appendToRing(
            sequenced, message, owner: owner, messages: settings.ringMessages, bytes: settings.ringBytes,
            dropped: &dropped)
        markDead(dropped)
        guard isNew else { return }
        ringUsage.append(key, owner: owner, sequence: sequenced.sequence, change: change)
        dropExcessFromRings()
    }

    /// Drops up to 512 KiB from the history of memory topics, if the node is short of memory. Returns false once the
    /// history has its smallest size.
    package mutating func shrinkHistory() -> Bool {
        guard ringUsage.lowerLimit(by: 512 << 10) else { return false }
        dropExcessFromRings()
        return true
    }

    private mutating func dropExcessFromRings() {
        while let oldest = ringUsage.popExcess() {
            if let topic = topics.topic(startingWith: oldest) { dropFromRing(topic) }
        }
        if ringUsage.isMostlyDropped {
            ringUsage.removeDropped { [topics] in topics.topic(holding: $0) != nil }
        }
    }

    /// Drops the oldest message from a memory topic's ring buffer.
    mutating func dropFromRing(_ key: TopicGeneration) {
        guard let owner = topics[key]?.ring?.owner else { return }
        var dropped = DeadBytes()
        if let cost = topics[key]?.dropFromRing(into: &dropped) { ringUsage.subtract(cost, owner: owner) }
        markDead(dropped)
    }

    /// Applies a topic change to the registry, and drops the indexes of the generations that it ends.
    mutating func merge(_ change: TopicChange, stamp: Stamp) {
        let known: UInt64 = registry.entry(change.name)?.revision ?? 0
        let transition = registry.merge(change, stamp: stamp)
        if let transition { heldNames.apply(transition, madeAt: stamp.time.wall, now: lastKnownTime) }
        // The durability decides whether a checkpoint lists the topic.
        if let after = transition?.after {
            topics.noteChange(of: TopicGeneration(name: after.name, generation: after.generation))
        }
        if let transition, let before = transition.before {
            dropIfEnded(TopicGeneration(name: before.name, generation: before.generation))
            // A creation can replace the retention too, when it wins a merge. The loser's limits must not apply then.
            if case .changed(_, _, let revision, _, _) = change {
                applyRetentionChange(transition, at: stamp.time, isNextRevision: revision == known + 1)
            }
        }
        for key in earlyGenerations.removeEnded(of: change.name, in: registry) { dropIfEnded(key) }
    }

    /// Applies a purge record to the registry, and drops the indexes of the generations that it ends.
    mutating func merge(_ purge: PurgeRecord, madeAt time: HybridTime) {
        if let transition = registry.merge(purge), let before = transition.before {
            heldNames.apply(transition, madeAt: time.wall, now: lastKnownTime)
            dropIfEnded(TopicGeneration(name: before.name, generation: before.generation))
        }
        for key in earlyGenerations.removeEnded(by: purge, in: registry) { dropIfEnded(key) }
    }

    /// Drops the index of a topic's generation if that generation was deleted.
    mutating func dropIfEnded(_ key: TopicGeneration) {
        guard key.generation <= registry.ended(key.name), let index = topics.removeValue(forKey: key) else { return }
        if let ring = index.ring { ringUsage.subtract(ring.bytes, owner: ring.owner) }
        discard(index)
    }

    /// Subtracts the size of a dropped message from the `liveBytes` of its segment.
    mutating func markDead(_ entry: Entry) {
        if entry.countsAsLive { segments.subtractLiveBytes(Int(entry.size), from: entry.segment) }
    }

    /// Subtracts the sizes of dropped messages from the `liveBytes` of their segments.
    mutating func markDead(_ bytes: DeadBytes) {
        for (segment, size) in bytes.bySegment { segments.subtractLiveBytes(size, from: segment) }
    }

    /// Skips a range of journal positions whose records a peer has reported as gone. The log marks the positions as
    /// received, so that replication can continue after them.
    package mutating func skip(_ run: AbsentRange) {
        vector.advance(run.origin, run.slot, to: run.to)
        epochs.observe(run.origin, at: .zero)
    }
}
