import Model

/// A compaction job: the writes and syncs that must finish before segments are deleted or replaced. Any thread can
/// perform the job while the log is in use.
package struct CompactionTicket: Sendable {
    /// The checkpoint to write, and the ticket for syncing the log to disk. The log must be synced first. Otherwise,
    /// after a crash, the checkpoint could refer to records that never reached the disk.
    let checkpoint: (sync: SyncTicket, name: String, content: Checkpoint)?
    /// The current lengths of the segments. They are written to disk only if they differ from the previously saved
    /// lengths, `knownLengths`.
    let lengths: SegmentLengths
    let knownLengths: SegmentLengths
    let dead: [UInt32]
    let rewriting: SegmentRewriting?

    package func perform(on storage: any Storage) -> CompactionOutcome {
        var outcome = CompactionOutcome(ticket: self, lengths: lengths)
        do throws(StorageError) {
            try checkpoint?.sync.perform(on: storage)
        } catch {
            (outcome.error, outcome.hasSyncFailed) = (error, true)
            return outcome
        }
        do throws(StorageError) {
            if let checkpoint {
                try checkpoint.content.encode().write(to: checkpoint.name, in: storage)
                outcome.hasCheckpoint = true
            }
            try rewrite(in: storage, &outcome)
            if outcome.lengths != knownLengths {
                try ChecksummedFile.replace(SegmentLengths.name, with: outcome.lengths.encode(), in: storage)
            }
        } catch {
            outcome.error = error
            if let draft = outcome.draft {
                do { try storage.remove(SegmentRewriting.draftName(of: draft.segment)) } catch {}
            }
            outcome.draft = nil
            return outcome
        }
        outcome.cleanup = IndexCleanup(dead: dead, rewritten: outcome.draft?.segment.number)
        return outcome
    }

    private func rewrite(in storage: any Storage, _ outcome: inout CompactionOutcome) throws(StorageError) {
        do {
            switch try rewriting?.perform(on: storage) {
            case .written(let draft)?:
                outcome.draft = draft
                outcome.lengths.lengths[draft.segment.firstSequence] = draft.segment.size
            case .damaged(let number)?: outcome.suspect = number
            case nil: break
            }
        } catch StorageError.full {
            // The disk is too full to rewrite the segment. Do not throw: compaction must go on to delete the segments
            // that are no longer needed, which may free enough space for the next attempt.
            outcome.lacksRoom = true
        }
    }
}

/// The result of performing a ``CompactionTicket``.
package struct CompactionOutcome: Sendable {
    let ticket: CompactionTicket
    var lengths: SegmentLengths
    /// The rewritten segment. Its file has not replaced the old one yet.
    var draft: SegmentDraft?
    /// The segment that could not be rewritten because it is damaged.
    var suspect: UInt32?
    /// Whether the checkpoint was written and synced.
    var hasCheckpoint = false
    /// Whether a segment could not be rewritten because the disk is full.
    var lacksRoom = false
    /// The error that stopped the compaction. If there is one, no segment may be deleted.
    var error: StorageError?
    /// Whether syncing the log failed.
    var hasSyncFailed = false
    /// The work that must be done before files are deleted or replaced. It is empty after an error.
    var cleanup = IndexCleanup(dead: [], rewritten: nil)
    /// The log's last local sequence number at the previous step of the cleanup; nil before the first step.
    var lastStep: UInt64?
}

/// Rewrites a segment: copies its retained records into a new file in the same directory.
struct SegmentRewriting: Sendable {
    enum Outcome {
        case written(SegmentDraft)
        /// The segment is damaged. It must be examined before it is rewritten.
        case damaged(UInt32)
    }

    let segment: Segment
    /// The local sequence numbers of the messages to keep, in ascending order. All other kinds of records, such as
    /// changes to topics, are always kept.
    private let live: [UInt64]
    private let durable: LogLocation

    init(of segment: Segment, live: [UInt64], durable: LogLocation) {
        self.segment = segment
        self.live = live
        self.durable = durable
    }

    static func draftName(of segment: Segment) -> String { "rewritten-\(segment.name).part" }

    func perform(on storage: any Storage) throws(StorageError) -> Outcome {
        var draft = SegmentDraft(of: segment, durable: durable)
        var (position, length) = (SegmentFormat.headerSize, Log.scrubStep)
        var next = 0
        while position < segment.size {
            let step = try SegmentStep(of: segment, at: position, length: length, in: storage)
            for each in step.found {
                if case .damage = each { return .damaged(segment.number) }
                guard case .frame(let sequence, _, _, let range) = each else { continue }
                var reader = ByteReader(step.bytes[range])
                guard let record = Log.decode(&reader) else { continue }
                if record.message != nil {
                    while next < live.count, live[next] < sequence { next += 1 }
                    guard next < live.count, live[next] == sequence else { continue }
                }
                draft.append(record, encoded: step.bytes[range], sequence: sequence)
            }
            (position, length) = (step.next, max(step.length, Log.scrubStep))
        }
        let (name, bytes) = (Self.draftName(of: segment), draft.encoded())
        do { try storage.create(name) } catch StorageError.exists { try storage.truncate(name, to: 0) }
        do {
            try storage.append(bytes, to: name)
            try storage.sync(name)
        } catch {
            do { try storage.remove(name) } catch {}
            throw error
        }
        return .written(draft)
    }
}
