import Glibc

/// Counts machine instructions, so that tests can compare amounts of work without a clock.
///
/// A child process traces this thread with ptrace(2) and executes the work in single steps. Each step takes a few
/// microseconds. So tests should count only the input that matters, and not its preparation. The count is almost the
/// same in each run, and does not depend on the load of the machine.
enum InstructionCount {
    /// The number of instructions that `work` executes; nil if the system does not allow ptrace.
    static func of(_ work: () -> Void) -> Int? {
        let board = mmap(nil, 4_096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0)!
            .assumingMemoryBound(to: Int.self)
        defer { munmap(board, 4_096) }
        let (trace, thread) = (Self.trace, Self.currentThread())
        let tracer = fork()
        if tracer == 0 { follow(thread, trace, board) }
        allowTracingByChildren()
        board[Place.isAllowed] = 1
        while board[Place.answer] == 0 { usleep(100) }
        if board[Place.answer] > 0 {
            board[Place.isCounting] = 1
            work()
            board[Place.isCounting] = 0
            board[Place.isDone] = 1
        }
        var status: Int32 = 0
        waitpid(tracer, &status, 0)
        return board[Place.answer] > 0 ? board[Place.count] : nil
    }

    /// Indexes in the memory that both processes share.
    private enum Place {
        static let isAllowed = 0
        /// 1 when the thread is traced; -1 if tracing is not allowed.
        static let answer = 1
        static let isCounting = 2
        static let isDone = 3
        static let count = 4
    }

    // Swift cannot import functions with variable arguments, and Glibc's module lacks some headers.
    private typealias Trace = @convention(c) (Int32, Int32, UInt, UInt) -> Int
    private typealias Control = @convention(c) (Int32, UInt, UInt, UInt, UInt) -> Int32

    private static var trace: Trace { unsafeBitCast(dlsym(nil, "ptrace"), to: Trace.self) }

    private static func currentThread() -> Int32 {
        unsafeBitCast(dlsym(nil, "gettid"), to: (@convention(c) () -> Int32).self)()
    }

    /// Linux keeps one permission for the whole process. It must cover the tracers of all tests that run in parallel.
    private static func allowTracingByChildren() {
        let setPtracer: Int32 = 0x5961_6D61  // PR_SET_PTRACER; fails where nothing needs to be allowed
        _ = unsafeBitCast(dlsym(nil, "prctl"), to: Control.self)(setPtracer, UInt(getpid()), 0, 0, 0)
    }

    /// The instruction pointer of a stopped thread; nil on processors without instructions that repeat.
    private static func instructionAddress(of thread: Int32, _ trace: Trace) -> Int? {
        #if arch(x86_64)
            let (peekUser, offset): (Int32, UInt) = (3, 16 * 8)  // RIP in <sys/reg.h>
            return trace(peekUser, thread, offset, 0)
        #else
            return nil
        #endif
    }

    /// The code of the child process. After a fork it must not allocate memory or take a lock.
    private static func follow(_ thread: Int32, _ trace: Trace, _ board: UnsafeMutablePointer<Int>) -> Never {
        let (singleStep, detach, seize, interrupt): (Int32, Int32, Int32, Int32) = (9, 17, 0x4206, 0x4207)
        let allThreads: Int32 = 0x4000_0000  // __WALL
        while board[Place.isAllowed] == 0 { usleep(100) }
        guard trace(seize, thread, 0, 0) == 0 else {
            board[Place.answer] = -1
            _exit(1)
        }
        board[Place.answer] = 1
        var status: Int32 = 0
        _ = trace(interrupt, thread, 0, 0)
        _ = waitpid(thread, &status, allThreads)
        var (count, repetitions, previous) = (0, 0, -1)
        while board[Place.isDone] == 0, trace(singleStep, thread, 0, 0) == 0 {
            _ = waitpid(thread, &status, allThreads)
            guard board[Place.isCounting] == 1 else { continue }
            let address = instructionAddress(of: thread, trace) ?? count
            if address == previous { repetitions += 1 } else { count += 1 }
            previous = address
        }
        // Depending on the addresses, memcpy uses `rep movsb`, which takes a step for each byte, or a loop that takes
        // about one for every 12 bytes. Both must count alike.
        board[Place.count] = count + repetitions / 12
        _ = trace(detach, thread, 0, 0)
        _exit(0)
    }
}
