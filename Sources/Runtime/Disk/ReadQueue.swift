import DequeModule
import Journal
import Model

/// Read requests from clients, from peers and from the node itself.
///
/// The log thread starts one read at a time, and checks for records to write in between. Reads of the same
/// ``ReadClass`` start in order. A read that pauses normally goes to the back of its queue (``addPaused(_:)``). The
/// classes get equal shares of the thread's time, so none can starve another.
///
/// The queue needs no size limit, because its sources are limited. Each event loop caps the reads of its clients
/// (``ServiceQueues``), and each peer connection has only a few reads in progress. Reads that wait for a
/// full disk are exempt from the cap, but end with their sessions (``ReadCancellation``).
struct ReadQueue {
    typealias Reply<Value> = @Sendable (Result<Value, StorageError>) -> Void

    enum Read {
        case topic(TopicRead, Reply<TopicPage>, ReadCancellation?, PageTicket.Pause? = nil)
        case journal(JournalRead, Reply<JournalChunk>, ScanBuffer? = nil)

        var readClass: ReadClass {
            switch self {
            case .topic(let read, _, _, _): ReadClass(of: read)
            case .journal: .replication
            }
        }

        fileprivate func fail(_ error: StorageError) {
            switch self {
            case .topic(_, let reply, _, _): reply(.failure(error))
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

    /// The reads of one class.
    private struct ClassQueue {
        /// The queue of the thread that reads segments for this class.
        let disk: DiskMailbox<DiskRead?>
        var ready = Deque<Read>()
        /// The number of reads that this thread has not finished yet.
        var inFlight = 0
        /// The number of paused reads in `ready`.
        var paused = 0
        /// How much more of the log thread's time this class has used than the others.
        var debt = Duration.zero

        var hasReady: Bool { !ready.isEmpty && inFlight < ReadQueue.inFlightLimit }
    }

    /// Indexed by the raw value of ``ReadClass``.
    private var queues: [ClassQueue]
    private var untilAppended: [Read] = []
    private var untilRepaired: [Read] = []
    /// The log's state at the last attempt to answer the waiting reads. They are retried only when this state changes.
    private var triedState: (appended: UInt64, repaired: UInt64, isStalled: Bool) = (0, 0, false)
    private var nextCancellationCheck = MonotonicTime.zero

    /// The maximum number of reads of one class in flight. Further reads wait. Together with ``pausedLimit``, this
    /// bounds the memory that reads use.
    private static let inFlightLimit = 16
    /// The maximum number of paused reads of one class that let other reads go first. Each can hold part of a page.
    private static let pausedLimit = 16
    /// A class with this much debt lets the others go first. Below it, clients go first, so that the deletion of a row
    /// does not normally overtake an earlier read of that row.
    private static let debtLimit = Duration.milliseconds(2)

    /// - Parameter disks: the queues of the threads that read segments, in the order of `ReadClass.allCases`.
    init(disks: [DiskMailbox<DiskRead?>]) { queues = disks.map { ClassQueue(disk: $0) } }

    /// Passes a read to the thread of its class. Call ``diskReadEnded(_:)`` when the result arrives.
    mutating func start(_ read: DiskRead) {
        let index = read.readClass.rawValue
        queues[index].inFlight += 1
        queues[index].disk.put(read)
    }

    mutating func diskReadEnded(_ readClass: ReadClass) { queues[readClass.rawValue].inFlight -= 1 }

    /// Whether the result of any disk read is outstanding.
    var hasInFlight: Bool { queues.contains { $0.inFlight > 0 } }

    /// Whether there are reads that can be tried now.
    var hasReady: Bool { queues.contains { $0.hasReady } }

    /// Whether any read waits for a repair, or for records to be written.
    var hasParked: Bool { !untilAppended.isEmpty || !untilRepaired.isEmpty }

    mutating func add(_ read: Read) { queues[read.readClass.rawValue].ready.append(read) }

    /// Puts a read that has paused back in the queue. Beyond ``pausedLimit`` it goes to the front, so that it finishes
    /// before another read starts to collect a page.
    mutating func addPaused(_ read: Read) {
        let index = read.readClass.rawValue
        if queues[index].paused < Self.pausedLimit { add(read) } else { resume(read) }
        queues[index].paused += 1
    }

    /// Puts `read` back in the queue after its disk access. It goes to the front, because it has already waited its
    /// turn.
    mutating func resume(_ read: Read) { queues[read.readClass.rawValue].ready.prepend(read) }

    /// Removes and returns the next read. Report the time that it takes with ``charge(_:to:)``.
    mutating func next() -> Read? {
        guard let lowest = queues.lazy.filter({ $0.hasReady }).map({ $0.debt }).min() else { return nil }
        // Debts never fall below zero, so an idle class cannot save up time and then block the others.
        for index in queues.indices { queues[index].debt = max(.zero, queues[index].debt - lowest) }
        guard let index = queues.firstIndex(where: { $0.hasReady && $0.debt < Self.debtLimit }) else { return nil }
        guard let read = queues[index].ready.popFirst() else { return nil }
        if case .topic(_, _, _, .some) = read { queues[index].paused -= 1 }
        return read
    }

    /// Counts the time that the log thread has spent on a read.
    mutating func charge(_ time: Duration, to readClass: ReadClass) { queues[readClass.rawValue].debt += time }

    mutating func park(_ read: Read, until wait: Wait) {
        switch wait {
        case .appended: untilAppended.append(read)
        case .repaired: untilRepaired.append(read)
        }
    }

    /// Moves waiting reads back into the queue if the log has changed in a way that may let them proceed.
    mutating func retry(appended: UInt64, repaired: UInt64, isStalled: Bool) {
        if appended != triedState.appended || isStalled != triedState.isStalled {
            for read in untilAppended { add(read) }
            untilAppended = []
        }
        if repaired != triedState.repaired {
            for read in untilRepaired { add(read) }
            untilRepaired = []
        }
        triedState = (appended, repaired, isStalled)
    }

    /// Fails the cancelled reads that wait for records. Looks for them at most once a second.
    mutating func failCancelled(at now: MonotonicTime) {
        guard now >= nextCancellationCheck else { return }
        nextCancellationCheck = now + .seconds(1)
        for read in exchange(&untilAppended, with: []) {
            if case .topic(_, _, let cancellation?, _) = read, cancellation.isCancelled {
                read.fail(.failed("the read was cancelled"))
            } else {
                untilAppended.append(read)
            }
        }
    }

    /// Fails all reads with an error.
    mutating func failAll(_ error: StorageError) {
        for index in queues.indices {
            while let read = queues[index].ready.popFirst() { read.fail(error) }
            queues[index].paused = 0
        }
        for read in untilAppended + untilRepaired { read.fail(error) }
        (untilAppended, untilRepaired) = ([], [])
    }
}

/// Whom a read is for. Each class has its own queue, and its own thread for disk access.
enum ReadClass: Int, CaseIterable, Sendable {
    /// A client's request or subscription.
    case client
    /// A scan for a peer.
    case replication
    /// The node's own work, such as dispatching to groups, deleting rows and scrubbing. Clients can cause much of this
    /// work, so it must not share a class with replication.
    case background

    init(of read: TopicRead) { self = read.isBackground ? .background : .client }

    /// The name of the thread that reads segments for this class.
    var threadName: String {
        switch self {
        case .client: "roost-read"
        case .replication: "roost-scan"
        case .background: "roost-read-own"
        }
    }
}
