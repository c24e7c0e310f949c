import Model

/// The progress of the background check for damage, which reads the closed segments from oldest to newest.
struct Scrubbing: Sendable {
    /// The segment being checked; nil between two passes over the closed segments.
    var segment: UInt32?
    /// The file position at which the check for damage continues.
    var position = 0
    var length = 0
}

/// The result of one scrub step.
package struct ScrubStep: Sendable, Equatable {
    /// The number of bytes checked.
    package var bytes = 0
    /// Whether this step completed a pass over all closed segments. The next step then starts again with the oldest.
    package var isEndOfPass = false
}

extension Log {
    /// Roughly how many bytes one step checks. If a batch is larger than this, the step still checks the whole batch.
    package static let scrubStep = 512 << 10

    /// Verifies the checksums in the next chunk of the closed segments. Reads from the disk, not from the page cache.
    ///
    /// A damaged segment is only marked. Call ``examineSuspects()`` to find out which records it lost.
    package mutating func scrub() throws(StorageError) -> ScrubStep {
        guard let ticket = nextScrubTicket() else { return ScrubStep(isEndOfPass: true) }
        return completeScrub(try ticket.perform(on: storage))
    }

    /// Like ``scrub()``, but returns the next disk read for the caller to perform. Returns nil once this pass has
    /// checked all closed segments.
    package mutating func nextScrubTicket() -> ScrubTicket? {
        guard scrubbing.segment.map(segments.contains) == true || scrubNextSegment() else { return nil }
        return scrubbing.segment.map {
            ScrubTicket(segment: segments[$0], position: scrubbing.position, length: scrubbing.length)
        }
    }

    /// Applies the result of one step of the background check for damage, and advances to the next step. If the step
    /// found new damage, the segment is marked so that the log examines it later.
    package mutating func completeScrub(_ outcome: ScrubOutcome) -> ScrubStep {
        guard let segment = segments.find(outcome.segment.number), segment.revision == outcome.segment.revision else {
            scrubbing.position = 0
            return ScrubStep()
        }
        let header = 0..<SegmentFormat.headerSize
        if !outcome.isHeaderValid, !segment.isKnownDamaged(header) {
            segments[segment.number].holes.insert(header, at: 0)
            markSuspect(segment.number)
        }
        guard let step = outcome.step else { return ScrubStep(isEndOfPass: !scrubNextSegment()) }
        for case .damage(let range) in step.found where !segment.isKnownDamaged(range) { markSuspect(segment.number) }
        repairs.counters.bytesScrubbed += UInt64(step.bytes.count)
        (scrubbing.position, scrubbing.length) = (step.next, max(step.length, Self.scrubStep))
        return ScrubStep(bytes: step.bytes.count, isEndOfPass: step.next >= segment.size && !scrubNextSegment())
    }

    /// Moves the scrub to the next closed segment. If there is none, ends the pass and returns false.
    private mutating func scrubNextSegment() -> Bool {
        let next = closedSegments.first { $0 > scrubbing.segment ?? 0 }
        scrubbing = Scrubbing(segment: next, position: 0, length: Self.scrubStep)
        if next == nil { repairs.counters.passes += 1 }
        return next != nil
    }
}

/// Describes the next chunk of a segment to check for damage. The check can run on any thread, even while the log is in
/// use.
package struct ScrubTicket: Sendable {
    let segment: Segment
    let position: Int
    let length: Int

    /// Reads the part and verifies its checksums. Pass the result to ``Log/completeScrub(_:)``.
    package func perform(on storage: any Storage) throws(StorageError) -> ScrubOutcome {
        var outcome = ScrubOutcome(segment: segment)
        if position == 0 { outcome.isHeaderValid = try isHeaderValid(in: storage) }
        let start = max(position, SegmentFormat.headerSize)
        if start < segment.size {
            outcome.step = try SegmentStep(of: segment, at: start, length: length, in: storage, isAfresh: true)
        }
        return outcome
    }

    private func isHeaderValid(in storage: any Storage) throws(StorageError) -> Bool {
        do {
            let bytes = try storage.readUncached(segment.name, at: 0, count: SegmentFormat.headerSize)
            return if case .valid = SegmentFormat.verdict(onHeader: bytes) { true } else { false }
        } catch StorageError.missing {
            return false
        }
    }
}

/// What a ``ScrubTicket`` has found.
package struct ScrubOutcome: Sendable {
    let segment: Segment
    var isHeaderValid = true
    /// The part that was read; nil if the segment has no more batches.
    var step: SegmentStep?
}
