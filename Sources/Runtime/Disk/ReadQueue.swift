import Journal
import Model

/// Read requests from clients and peers, answered in order.
///
/// The log thread answers one read at a time and checks for records to write in between. The queue needs no limit: each
/// client connection has at most one pending read, and each peer connection has only a few.
struct ReadQueue {
    enum Read {
        case topic(TopicRead, @Sendable (Result<TopicPage, StorageError>) -> Void)
        case journal(JournalRead, @Sendable (Result<JournalChunk, StorageError>) -> Void)

        fileprivate func fail(_ error: StorageError) {
            switch self {
            case .topic(_, let reply): reply(.failure(error))
            case .journal(_, let reply): reply(.failure(error))
            }
        }
    }

    /// What a read waits for if it cannot be answered yet.
    enum Wait {
        /// Records that are sequenced but not written yet.
        case appended
        /// A damaged range that peers may restore.
        case repaired
    }

    private var ready: ArraySlice<Read> = []
    private var untilAppended: [Read] = []
    private var untilRepaired: [Read] = []
    /// The state of the log when the waiting reads were last tried.
    private var triedState: (appended: UInt64, repaired: UInt64, isStalled: Bool) = (0, 0, false)

    /// Whether there are reads that can be tried now.
    var hasReady: Bool { !ready.isEmpty }

    mutating func add(_ read: Read) { ready.append(read) }

    mutating func next() -> Read? { ready.popFirst() }

    mutating func park(_ read: Read, until wait: Wait) {
        switch wait {
        case .appended: untilAppended.append(read)
        case .repaired: untilRepaired.append(read)
        }
    }

    /// Queues the waiting reads again if the log has changed since they were tried.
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
