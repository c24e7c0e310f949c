import Broker
import CSandbox
import Glibc

/// The child process that runs one query. It is killed when this object is released, when the node dies, or when the
/// thread that started it exits. Start it only on ``QueryThreads``, whose threads never exit.
final class WorkerProcess {
    let socket: WorkerSocket
    /// The process id. It is set to nil once the process is reaped, because the system may then reuse the id.
    private var id: pid_t?
    private var isCounted = false

    /// How long one system call waits for the worker: 50 ms. The node then checks whether the query must stop.
    private static let timeout = timeval(tv_sec: 0, tv_usec: 50_000)
    /// The only environment variables that a worker inherits. Other variables can contain secrets.
    private static let inheritedVariables = ["LD_LIBRARY_PATH", "TZ", "TZDIR"]

    /// Whether this system lets a worker restrict its system calls.
    static var canBeConfined: Bool { roost_worker_can_filter_system_calls() }

    /// - Parameter frameLimit: the size of the largest frame to accept from the worker, in bytes.
    init(frameLimit: Int) throws(QueryStop) {
        var ends: [CInt] = [-1, -1]
        guard socketpair(AF_UNIX, CInt(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0 else {
            throw Self.failure(errno)
        }
        defer { close(ends[1]) }
        var timeout = Self.timeout
        for option in [SO_RCVTIMEO, SO_SNDTIMEO] {
            setsockopt(ends[0], SOL_SOCKET, option, &timeout, socklen_t(MemoryLayout<timeval>.size))
        }
        // Reset SIGCHLD to its default, in case the node's parent set it to "ignore". With "ignore", the system frees a
        // worker's process id as soon as the worker exits. Another process could then get that id, and `stop` would
        // kill the wrong process.
        signal(SIGCHLD, SIG_DFL)
        let variables = Self.inheritedVariables.compactMap { name in
            getenv(name).map { "\(name)=\(String(cString: $0))" }
        }
        let arguments = Self.cStrings(["roost", QueryWorker.argument])
        let environment = Self.cStrings(variables + ["SWIFT_BACKTRACE=enable=no", ProcessHeap.workerVariable])
        defer { for text in arguments + environment { free(text) } }
        var id: pid_t = 0
        let code = roost_worker_spawn(&id, ends[1], arguments, environment)
        guard code == 0 else {
            close(ends[0])
            throw Self.failure(code)
        }
        self.id = id
        socket = WorkerSocket(descriptor: ends[0], frameLimit: frameLimit)
    }

    deinit {
        stop()
        close(socket.descriptor)
    }

    /// Adds the process to ``RunningWorkers``, once. Call it when the worker has sent something. Right after the spawn,
    /// the system can still report the node's memory as the worker's.
    func startCounting() {
        guard !isCounted, let id else { return }
        isCounted = true
        RunningWorkers.insert(id)
    }

    /// Kills the process if it still runs, and waits for its end. Returns how it ended, such as "signal 11".
    @discardableResult
    func stop() -> String {
        guard let id else { return "already ended" }
        self.id = nil
        RunningWorkers.remove(id)
        kill(id, SIGKILL)
        var status: CInt = 0
        while waitpid(id, &status, 0) < 0, errno == EINTR {}
        return status & 0x7F == 0 ? "exit status \(status >> 8 & 0xFF)" : "signal \(status & 0x7F)"
    }

    /// Copies texts into a list that ends with nil. The caller must free the copies.
    private static func cStrings(_ texts: [String]) -> [UnsafeMutablePointer<CChar>?] {
        texts.map { strdup($0) } + [nil]
    }

    private static func failure(_ code: CInt) -> QueryStop {
        .refusal(.unavailable("this node cannot start a process for the query: \(String(cString: strerror(code)))"))
    }
}
