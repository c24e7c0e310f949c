import Journal
import Logging
import Model
import Synchronization

/// Forwards the log thread's notifications (syncs, disk problems, repairs) to waiting publishers, the control plane and
/// the logger.
final class LogMonitor: LogObserver {
    private let ledger: SharedLedger
    private let loops: ClientLoops
    private let logger: Logger
    private let state = Mutex(State())

    private struct State {
        var control: ControlDriver?
        var repairs = (counters: RepairCounters(), pending: 0)
    }

    init(ledger: SharedLedger, loops: ClientLoops, logger: Logger) {
        self.ledger = ledger
        self.loops = loops
        self.logger = logger
    }

    /// Sets the control plane, which is created after the log.
    func connect(control: ControlDriver) { state.withLock { $0.control = control } }

    var isShortOfMemory: Bool { ledger.isShortOfMemory.load(ordering: .relaxed) }

    var isFarAboveMemoryLimit: Bool { ledger.isFarAboveMemoryLimit.load(ordering: .relaxed) }

    var isAnyNodeShortOfMemory: Bool { ledger.isAnyNodeShortOfMemory }

    /// Counters of damage and repairs in the log. `pending` is the number of damaged ranges that may still be repaired.
    var repairs: (counters: RepairCounters, pending: Int) { state.withLock { $0.repairs } }

    func notify(_ notice: LogThread.Notice) {
        let control = state.withLock { $0.control }
        switch notice {
        case .durable(let sequence):
            loops.reportDurable(through: sequence)
            control?.synced(through: sequence)
            // This check must come after the sync is queued. If a publisher starts to wait after the check, its event
            // loop then finds the sync and wakes the control plane.
            if loops.isReplicationAwaited { control?.wakeForPendingSync() }
        case .stalled(let error):
            logger.error("the disk cannot be written: publishes are refused", metadata: ["error": "\(error)"])
            ledger.setDiskProblem("this node's disk cannot be written: \(error)", allowsDeletions: error == .full)
            control?.post(.accepting(false))
        case .slow(let limit):
            let seconds = limit.components.seconds
            logger.error("the disk is slow: publishes are refused", metadata: ["sync-seconds": "\(seconds)"])
            ledger.setDiskProblem("this node's disk is slow: a sync has taken more than \(seconds) s")
            control?.post(.accepting(false))
        case .recovered:
            logger.notice("the disk can be written again: publishes are accepted")
            ledger.setDiskProblem(nil)
            control?.post(.accepting(true))
        case .failed(let error):
            logger.critical(
                "the disk failed to sync: publishes are refused until the node restarts",
                metadata: ["error": "\(error)"])
            ledger.setDiskProblem(
                "this node's disk failed to sync, and it refuses messages until it is restarted: \(error)")
            control?.post(.accepting(false))
        case .compacted(let done):
            logger.debug(
                "log compacted", metadata: ["dropped": "\(done.dropped)", "rewritten": "\(done.rewritten)"])
        case .indexShortage(let shortage):
            ledger.setIndexShortage(shortage)
            report(shortage)
        case .indexReserve(let reserve): ledger.setIndexReserve(reserve)
        case .diskShortage(let freeBytes):
            if ledger.isLowOnDiskSpace != (freeBytes != nil) { reportDiskShortage(freeBytes: freeBytes) }
            ledger.setDiskShortage(freeBytes: freeBytes)
        case .damaged(let found):
            for hole in found.holes {
                logger.error(
                    "a part of the log is damaged: the node does not serve it, and requests its records from peers",
                    metadata: ["location": "\(hole)"])
            }
            control?.post(.damaged(found.missing))
        case .repaired(let repaired):
            logger.notice(
                "repaired a damaged segment with records from peers",
                metadata: ["file": "\(repaired.file)", "records": "\(repaired.records)"])
        case .repairs(let counters, let pending): state.withLock { $0.repairs = (counters, pending) }
        case .maintenanceFailed(let error):
            logger.warning("log maintenance failed", metadata: ["error": "\(error)"])
        }
    }

    private func reportDiskShortage(freeBytes: Int?) {
        guard let freeBytes else { return logger.notice("the disk has enough space again: users may write freely") }
        logger.warning(
            """
            the disk is low on space (limits.disk-headroom-percent): each user may write only a share of the rest; \
            delete topics, shorten their retention, or enlarge the disk
            """,
            metadata: ["free-bytes": "\(freeBytes)"])
    }

    /// The most blocked owners that one log message names.
    private static let loggedOwnerLimit = 30

    private func report(_ shortage: IndexShortage) {
        let owners: String
        switch shortage {
        case .nobody: return logger.notice("the index of the log has room again: publishes are accepted")
        case .owners(let names):
            let listed = names.sorted().prefix(Self.loggedOwnerLimit)
            let rest = names.count - listed.count
            owners = listed.joined(separator: ",") + (rest > 0 ? " and \(rest) more" : "")
        case .everybody: owners = "*"
        }
        logger.warning(
            """
            the index of the log has used up its share of limits.memory-bytes, or a node is short of memory: the \
            topics of these owners accept few or no messages; shorten their retention, or give the nodes more memory
            """,
            metadata: ["owners": "\(owners)"])
    }
}
