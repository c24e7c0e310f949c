import Glibc

/// Creates an empty file if the current thread crashes, so that the next process can tell which query was at fault.
///
/// Only a fault signal on this thread creates the file. `SIGKILL`, a power cut or a crash of another thread does not.
enum CrashMarker {
    /// The size of the stack for the signal handler. The thread's own stack is unusable if it has overflowed.
    private static let signalStackBytes = 65_536

    /// Runs `body`. If `body` crashes, creates the file at `path` before the process ends.
    static func run(marking path: String?, _ body: () -> Void) {
        guard let path, isHandlerInstalled else { return body() }
        let memory = UnsafeMutableRawPointer.allocate(byteCount: signalStackBytes, alignment: 16)
        var stack = stack_t()
        var previousStack = stack_t()
        stack.ss_sp = memory
        stack.ss_size = signalStackBytes
        let hasStack = sigaltstack(&stack, &previousStack) == 0
        path.withCString { (text: UnsafePointer<CChar>) -> Void in
            _ = pthread_setspecific(pathKey, text)
            body()
            _ = pthread_setspecific(pathKey, nil)
        }
        if hasStack { _ = sigaltstack(&previousStack, nil) }
        memory.deallocate()
    }

    /// Whether the file at `path` exists.
    static func exists(at path: String) -> Bool { access(path, F_OK) == 0 }

    /// The key of the thread-local path.
    fileprivate static let pathKey: pthread_key_t = {
        var key = pthread_key_t()
        let code = pthread_key_create(&key, nil)
        precondition(code == 0, "the process has run out of thread-local keys")
        return key
    }()

    /// The earlier handlers, such as Swift's crash reporter, indexed by signal number. All fault signals are below 32.
    nonisolated(unsafe) fileprivate static let previousActions: UnsafeMutablePointer<sigaction> = .allocate(
        capacity: 32)

    /// Installs the handler on first use.
    private static let isHandlerInstalled: Bool = {
        // Initialize the key now, because a signal handler must not do that.
        _ = pthread_getspecific(CrashMarker.pathKey)
        var action = sigaction()
        action.__sigaction_handler.sa_handler = markCrash
        action.sa_flags = SA_ONSTACK
        for number in [SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGTRAP, SIGABRT] {
            _ = sigaction(number, &action, CrashMarker.previousActions + Int(number))
        }
        return true
    }()
}

/// The signal handler. It must not allocate memory or take locks. It passes the signal on to the earlier handler.
private func markCrash(_ number: Int32) {
    if let path = pthread_getspecific(CrashMarker.pathKey) {
        _ = creat(path.assumingMemoryBound(to: CChar.self), 0o600)
    }
    _ = sigaction(number, CrashMarker.previousActions + Int(number), nil)
    _ = raise(number)
}
