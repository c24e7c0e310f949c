import Journal
import Model
import Synchronization

/// Receives the notices of a ``LogThread``. In a node, this is the ``LogMonitor``.
package protocol LogObserver: Sendable {
    /// Called on the log thread.
    func notify(_ notice: LogThread.Notice)
    /// Whether this node or a peer is short of memory. The log thread asks often, so this must be fast.
    var isAnyNodeShortOfMemory: Bool { get }
    /// Whether this node is short of memory. It must be fast too.
    var isShortOfMemory: Bool { get }
    /// Whether this node's shortage is ``ShortageSeverity/medium`` or worse. It must be fast too.
    var isFarAboveMemoryLimit: Bool { get }
}

extension LogObserver {
    /// By default, nodes have no memory limit.
    package var isAnyNodeShortOfMemory: Bool { false }
    package var isShortOfMemory: Bool { false }
    package var isFarAboveMemoryLimit: Bool { false }
}

/// Runs the node's log on its own thread. More threads do the slow disk work: one syncs, one compacts, and one reads
/// for each ``ReadClass``.
///
/// Appends do not wait for those threads. Batches that are written during a sync become durable with the next
/// sync.
package final class LogThread: Sendable {
    /// A notification to the log's owner, sent on the log thread.
    package enum Notice: Sendable {
        /// All records up to this local sequence number are synced to disk.
        case durable(through: UInt64)
        /// Records cannot be written at present. They stay queued, and the log retries every `retryInterval`.
        case stalled(StorageError)
        /// A sync has been running for longer than this duration. Publishes must be refused until it completes.
        case slow(Duration)
        /// The log works normally again after `stalled` or `slow`. All queued records are written.
        case recovered
        /// A sync failed. The log accepts nothing more until the node restarts.
        case failed(StorageError)
        /// What a compaction did. Not sent if it changed nothing.
        case compacted(CompactionSummary)
        /// The log's index has exceeded ``Settings/indexBytes``, or has room again.
        case indexShortage(IndexShortage)
        /// The room above the index's limit has changed; nil once the index is within its limit again.
        case indexReserve(IndexReserve?)
        /// The disk is low on space, and has this many free bytes; nil once it has enough again. The notice is repeated
        /// at least every second during a shortage.
        case diskShortage(freeBytes: Int?)
        /// Background work failed, such as compacting, repairing, checking for damage, or finishing a backup. The log
        /// keeps working.
        case maintenanceFailed(StorageError)
        /// Parts of the log are damaged. The lost records must be requested from peers.
        case damaged(FoundDamage)
        /// Records from peers were written back to a damaged segment.
        case repaired(RepairSummary)
        /// Counters of damage and repairs. `pending` is the number of damaged ranges that may still be repaired.
        case repairs(RepairCounters, pending: Int)
    }

    /// Intervals and limits of the log thread.
    package struct Settings: Sendable {
        /// How often the log applies retention and compacts segments. Default 10 s.
        package var compactionInterval: Duration = .seconds(10)
        /// Delay between a failed append and the next attempt. Default 1 s.
        package var retryInterval: Duration = .seconds(1)
        /// How long the log collects records before it writes them as one batch. Default 25 ms.
        ///
        /// Batching avoids waking the log thread for each record, which costs more than the write itself. There is no
        /// delay for an isolated record, or when a publisher is waiting for a sync.
        package var writeDelay: Duration = .milliseconds(25)
        /// How long a record may stay unsynced if no publisher is waiting for the sync; default 50 ms. The delay lets
        /// one sync cover many records, such as messages with the acknowledgement level `accepted`. One sync for each
        /// record would cost more than all other work together.
        package var syncDelay: Duration = .milliseconds(50)
        /// If a sync takes longer than this, the node refuses publishes. Default 3 s. The limit must be shorter than
        /// the time that a publisher waits for a `stored` acknowledgement.
        package var slowSyncLimit: Duration = .seconds(3)
        /// How many bytes may be queued for writing before ``LogThread/hasRoom`` becomes false. Default 64 MiB.
        package var backlogLimit = 64 << 20
        /// The memory for the log's index, in bytes: see ``IndexBudget``. Default nil, which means no limit.
        package var indexBytes: Int?
        /// When the disk is low on space: see ``DiskHeadroom``. Default nil, which means never.
        package var headroomPercent: Int?
        /// How fast the background check for disk damage reads closed segments, in bytes per second. 0 disables the
        /// check. Default 4 MiB.
        package var scrubRate = 4 << 20
        /// The minimum interval between the starts of two background checks of the log for disk damage. Default 1 h.
        package var scrubInterval: Duration = .seconds(3_600)
        /// The delay between the node's start and the first background check for disk damage (the scrub). Default 1 s.
        package var scrubDelay: Duration = .seconds(1)

        package init() {}
    }

    private let mailbox = DiskMailbox<LogCommand>()
    private let syncs = DiskMailbox<SyncTicket?>()
    /// The compaction thread's queue. It holds at most one job.
    private let compactions = DiskMailbox<CompactionTicket?>()
    private let backlog = Atomic<Int>(0)
    private let areReadsParked = Atomic<Bool>(false)
    private let settings: Settings
    private let threads: Mutex<[LinkThread]>

    /// Starts the threads for an open log.
    ///
    /// - Parameter clocks: reads the monotonic clock and the wall clock.
    package init(
        log: Log, storage: any Storage, settings: Settings = Settings(), clocks: @escaping @Sendable () -> Now,
        observer: any LogObserver
    ) {
        self.settings = settings
        threads = Mutex([])
        let (mailbox, syncs, compactions) = (mailbox, syncs, compactions)
        let syncThread = Self.worker("roost-sync", for: syncs) { ticket in
            do throws(StorageError) {
                try ticket.perform(on: storage)
                mailbox.put(.synced(ticket, nil), .sooner)
            } catch {
                mailbox.put(.synced(ticket, error))
            }
        }
        let compactionThread = Self.worker("roost-compact", for: compactions) {
            mailbox.put(.compacted($0.perform(on: storage)))
        }
        let reads = ReadClass.allCases.map { _ in DiskMailbox<DiskRead?>() }
        let readThreads = ReadClass.allCases.map { readClass in
            Self.worker(readClass.threadName, for: reads[readClass.rawValue]) { (read: DiskRead) in
                mailbox.put(.diskRead(read.perform(on: storage), readClass))
            }
        }
        // The closure lives as long as the thread. If it captured `log`, that copy would keep the indexes of all
        // recovered messages in memory, even after the messages are deleted.
        let handover = Mutex<Log?>(log)
        let logThread = LinkThread(name: "roost-log") { [weak self] in
            var loop = LogLoop(
                log: handover.withLock { $0.take()! }, reads: ReadQueue(disks: reads), settings: settings,
                clocks: clocks, observer: observer)
            loop.run(
                mailbox, syncs, compactions,
                written: { bytes in self?.backlog.subtract(bytes, ordering: .relaxed) },
                parkedChanged: { hasParked in self?.areReadsParked.store(hasParked, ordering: .relaxed) })
            for queue in reads { queue.put(nil) }
        }
        threads.withLock { $0 = [logThread, syncThread, compactionThread] + readThreads }
    }

    /// Starts a thread that calls `perform` for each ticket in the queue. A nil ticket ends the thread.
    private static func worker<Ticket>(
        _ name: String, for queue: DiskMailbox<Ticket?>, perform: @escaping @Sendable (Ticket) -> Void
    ) -> LinkThread {
        LinkThread(name: name) {
            while true {
                for ticket in queue.drain(until: .distantFuture) {
                    guard let ticket else { return }
                    perform(ticket)
                }
            }
        }
    }

    /// Appends sequenced records. Batches are written in the order of these calls.
    package func append(_ batch: [Sequenced]) {
        if enqueue(batch, bytes: LogLoop.cost(of: batch)) { wake() }
    }

    /// Enqueues a batch without waking the log thread. Returns whether the caller must call ``wake()``. Two kinds of
    /// records usually need no wakeup:
    ///
    /// - Messages of in-memory topics, until 1 MiB is queued. The log needs these only to answer reads. A read cannot
    ///   miss them, because it waits behind them in the same queue.
    /// - Records whose publishers do not wait for a sync. In a steady stream of these, only the first record wakes the
    ///   thread. The rest are written in batches, once per ``Settings/writeDelay``.
    ///
    /// - Parameter bytes: approximate size of the batch in memory, from ``LogLoop/cost(of:)``.
    package func enqueue(_ batch: [Sequenced], bytes: Int) -> Bool {
        guard !batch.isEmpty else { return false }
        let waiting = backlog.add(bytes, ordering: .relaxed).newValue
        return mailbox.enqueue(.append(batch), waiting > Self.quietByteLimit ? .now : Self.urgency(of: batch))
    }

    private static func urgency(of batch: [Sequenced]) -> DiskMailbox<LogCommand>.Urgency {
        var urgency = DiskMailbox<LogCommand>.Urgency.sometime
        for sequenced in batch where !sequenced.record.isOfMemory {
            guard sequenced.isSyncDeferred else { return .now }
            urgency = .soon
        }
        return urgency
    }

    /// If more than this many bytes (1 MiB) are waiting to be written, the log thread is woken at once, even if none of
    /// the records is urgent.
    private static let quietByteLimit = 1 << 20

    package func wake() { mailbox.wake() }

    /// Whether the write backlog is within its limit. Publishes must be refused while it is not.
    package var hasRoom: Bool { backlog.load(ordering: .relaxed) <= settings.backlogLimit }

    /// Whether the write backlog is above a quarter of its limit, and large enough to have woken the thread.
    var isFilling: Bool { backlog.load(ordering: .relaxed) > max(Self.quietByteLimit, settings.backlogLimit / 4) }

    /// Whether any read waits for a repair, or for records to be written.
    package var hasParkedReads: Bool { areReadsParked.load(ordering: .relaxed) }

    /// Tells the log not to expect a range of records, because no node has them any more.
    package func skip(_ run: AbsentRange) { mailbox.put(.skip(run)) }

    /// Reads messages from a topic. If the requested records are still queued for writing, the log thread appends them
    /// before it reads. `reply` is called on the log thread.
    package func read(
        _ read: TopicRead, cancellation: ReadCancellation? = nil,
        reply: @escaping @Sendable (Result<TopicPage, StorageError>) -> Void
    ) {
        mailbox.put(.read(read, reply, cancellation))
    }

    /// Finds out where messages are stored on disk. The survey starts once the log has all records up to the sequence
    /// number `read.through`. `reply` is called on the log thread.
    package func survey(_ read: SurveyRead, reply: @escaping @Sendable (SurveyPage?) -> Void) {
        mailbox.put(.survey(read, reply))
    }

    /// Returns how much of each topic is retained. `reply` is called on the log thread.
    package func statistics(of topics: [TopicDefinition], reply: @escaping @Sendable ([TopicStatistics]) -> Void) {
        mailbox.put(.statistics(topics, reply))
    }

    /// Reads the records that one node process (an `Origin`) has written. `reply` is called on the log thread.
    package func scan(_ scan: JournalRead, reply: @escaping @Sendable (Result<JournalChunk, StorageError>) -> Void) {
        mailbox.put(.scan(scan, reply))
    }

    /// Reads the ring buffer of a memory topic. `reply` is called on the log thread.
    package func ring(_ read: RingRead, reply: @escaping @Sendable (RingChunk) -> Void) {
        mailbox.put(.ring(read, reply))
    }

    /// Creates a consistent snapshot of the log's files for a backup.
    package func beginBackup(reply: @escaping @Sendable (Result<BackupListing, StorageError>) -> Void) {
        mailbox.put(.beginBackup(reply))
    }

    /// Releases the files of a backup.
    package func endBackup(reply: @escaping @Sendable () -> Void) { mailbox.put(.endBackup(reply)) }

    /// Moves the records that the log keeps in memory to new memory. See ``FragmentationWatch``.
    func defragment() { mailbox.put(.defragment) }

    /// Lets the log start to report and repair damage. Call it once the node is able to ask its peers for records.
    package func enableRepairs() { mailbox.put(.enableRepairs) }

    /// Repairs a damaged part of the log with records from a peer.
    package func repair(_ records: [Record]) { mailbox.put(.repair(records)) }

    /// Tells the log how the request to the peers for a range of lost records has ended. If the peers sent any records,
    /// the log writes them to disk.
    package func resolve(_ run: AbsentRange, _ outcome: RepairOutcome) { mailbox.put(.resolve(run, outcome)) }

    /// Writes and syncs the queued records, closes the log and joins the threads. Pending reads fail.
    package func close() {
        let threads = threads.withLock { threads in
            defer { threads = [] }
            return threads
        }
        guard !threads.isEmpty else { return }
        mailbox.put(.close)
        for thread in threads { thread.join() }
    }
}

/// A command for the log thread. An enum is as large as its largest case, so the large cases are `indirect`. This keeps
/// `.append` commands small.
enum LogCommand: Sendable {
    case append([Sequenced])
    indirect case skip(AbsentRange)
    indirect case read(TopicRead, @Sendable (Result<TopicPage, StorageError>) -> Void, ReadCancellation?)
    indirect case survey(SurveyRead, @Sendable (SurveyPage?) -> Void)
    case statistics([TopicDefinition], @Sendable ([TopicStatistics]) -> Void)
    indirect case scan(JournalRead, @Sendable (Result<JournalChunk, StorageError>) -> Void)
    indirect case ring(RingRead, @Sendable (RingChunk) -> Void)
    case beginBackup(@Sendable (Result<BackupListing, StorageError>) -> Void)
    case endBackup(@Sendable () -> Void)
    case defragment
    case enableRepairs
    case repair([Record])
    indirect case resolve(AbsentRange, RepairOutcome)
    indirect case synced(SyncTicket, StorageError?)
    indirect case compacted(CompactionOutcome)
    indirect case diskRead(DiskRead.Outcome, ReadClass)
    case close
}
