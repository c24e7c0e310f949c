import Broker
import CNanomsg
import CSQLite
import CSandbox
import Glibc

/// The main program of a worker. A worker is a child process of a node, and runs one query in SQLite.
///
/// It has one thread, and talks to the node through a socket on its standard input. Where seccomp is available, the
/// worker has no access to anything else.
package enum QueryWorker {
    /// The command line argument that makes the `roost` program a worker.
    package static let argument = "query-worker"

    /// The stack size in bytes: 1,024 times the maximum length of a statement.
    ///
    /// SQLite parses and compiles statements recursively, so a long statement can need a deep stack. For example,
    /// `VALUES` with a window function uses 0.5 KiB of stack for every 4 bytes of text. The large stack is cheap,
    /// because the system allocates only the pages that are used.
    private static let stackSize = SQLStatement.limit * 1_024
    /// A worker's OS memory limit, as a multiple of the query's memory limit. The margin covers memory that
    /// ``WorkerMemory`` does not count, such as parsed messages and heap fragmentation.
    private static let memoryMargin = 4

    /// Runs the query that the node sends. Call it on the main thread, before any other thread starts.
    package static func main() -> Never {
        roost_worker_end_with_parent()
        roost_name_thread("roost-query")
        // Ignore these signals, because only the node decides when a query ends. Terminals and systemd send them to
        // child processes too.
        for number in [SIGINT, SIGTERM, SIGHUP] { signal(number, SIG_IGN) }
        let node = NodeConnection()
        let assignment = node.receive(WorkerAssignment.init(decoding:))
        let progress = QueryProgress(assignment, node: node)
        let memory = WorkerMemory.install(node)
        confine(assignment.settings)
        do throws(QueryStop) {
            let plan = try QueryPlan(assignment, node: node, progress: progress, memory: memory)
            node.send(.prepared(plan.shape))
            let nameBytes = plan.shape.nameBytesPerRow
            while true {
                while try plan.cursor.step() { progress.append(try plan.row(), nameBytes: nameBytes) }
                plan.reset()
                progress.reportEndOfPass()
            }
        } catch {
            progress.fail(error)
        }
        _exit(0)
    }

    private static func confine(_ settings: QuerySettings) {
        // SQLite's random generator and the time zone each need to read a file. Initialize them now, because the worker
        // cannot open files once it is in its sandbox.
        tzset()
        var random: UInt8 = 0
        sqlite3_randomness(1, &random)
        // If the machine runs out of memory, the system should kill a worker rather than the node.
        let score = open("/proc/self/oom_score_adj", O_WRONLY)
        if score >= 0 {
            _ = write(score, "1000", 4)
            close(score)
        }
        roost_worker_limit_memory(stackSize, memoryMargin * settings.memoryPerQuery)
        roost_worker_filter_system_calls()
    }
}

/// A worker's connection to its node. If the connection fails, the worker exits.
struct NodeConnection {
    private let socket = WorkerSocket(descriptor: STDIN_FILENO, frameLimit: .max)

    func send(_ message: WorkerMessage) {
        do { try socket.send(message.encoded) { true } } catch { _exit(1) }
    }

    func receive<Answer>(_ decode: ([UInt8]) throws -> Answer) -> Answer {
        do { return try decode(socket.receive { true }) } catch { _exit(1) }
    }

    func read(_ request: BatchRequest) -> MessageBatch {
        send(.read(request))
        return receive(MessageBatch.init(decoding:))
    }

    /// Reserves memory. Returns false if that would exceed a memory limit.
    func reserve(_ bytes: Int) -> Bool {
        send(.reserve(bytes))
        return receive { $0 == [1] }
    }
}
