import DequeModule
import Journal
import Model

/// Read requests from clients and peers, started in order.
///
/// The log thread starts one read at a time, and checks for records to write in between.
///
/// The queue needs no size limit, because its sources are limited. Each event loop caps the reads of its clients
/// (``ServiceQueues``), and each peer connection has only a few reads in progress.
struct ReadQueue {
    typealias Reply<Value> = @Sendable (Result<Value, StorageError>) -> Void

    enum Read {
        case topic(TopicRead, Reply<TopicPage>)
        case journal(JournalRead, Reply<JournalChunk>, ScanBuffer? = nil)

        fileprivate func fail(_ error: StorageError) {
            switch self {
            case .topic(_, let reply): reply(.failure(error))
            case .journal(_, let reply, _): reply(.failure(error))
            }
        }
    }

    /// What a read waits for if it cannot be answered yet.
    enum Wait {
        /// The read waits for records that are queued but not yet written to the log.
        case appended
        /// Part of the log is damaged. The read is waiting until peers have sent the lost records.
        case repaired
    }

    private var ready = Deque<Read>()
    private var untilAppended: [Read] = []
    private var untilRepaired: [Read] = []
    /// The log's state at the last attempt to answer the waiting reads. They are retried only when this state changes.
    private var triedState: (appended: UInt64, repaired: UInt64, isStalled: Bool) = (0, 0, false)

    /// The queue of the thread that reads segments.
    private let disk: DiskMailbox<DiskRead?>
    /// The number of reads that the disk reader thread has not finished yet.
    private(set) var inFlight = 0
    /// The maximum number of reads in flight. Further reads wait, which bounds the memory that reads use.
    private static let inFlightLimit = 16

    init(disk: DiskMailbox<DiskRead?>) { self.disk = disk }

    /// Passes a read to the disk reader thread. Call ``diskReadEnded()`` when the result arrives.
    mutating func start(_ read: DiskRead) {
        inFlight += 1
        disk.put(read)
    }

    mutating func diskReadEnded() { inFlight -= 1 }

    /// Whether there are reads that can be tried now.
    var hasReady: Bool { !ready.isEmpty && inFlight < Self.inFlightLimit }

    mutating func add(_ read: Read) { ready.append(read) }

    /// Puts `read` back in the queue after its disk access. It goes to the front, because it has already waited its
    /// turn.
    mutating func resume(_ read: Read) { ready.prepend(read) }

    mutating func next() -> Read? { hasReady ? ready.popFirst() : nil }

    mutating func park(_ read: Read, until wait: Wait) {
        switch wait {
        case .appended: untilAppended.append(read)
        case .repaired: untilRepaired.append(read)
        }
    }

    /// Moves waiting reads back into the queue if the log has changed in a way that may let them proceed.
    mutating func retry(appended: UInt64, repaired: UInt64, isStalled: Bool) {
        if appended != triedState.appended || isStalled != triedState.isStalled {
            ready += untilAppended
            untilAppended = []
        }
        if repaired != triedState.repaired {
            ready += untilRepaired
            untilRepaired = []
        }
        triedState = (appended, repaired, isStalled)
    }

    /// Fails all reads with an error.
    mutating func failAll(_ error: StorageError) {
        for read in ready + untilAppended + untilRepaired { read.fail(error) }
        (ready, untilAppended, untilRepaired) = ([], [], [])
    }
}
