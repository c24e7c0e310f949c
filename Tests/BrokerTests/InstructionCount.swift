import Glibc

/// Counts machine instructions, so that tests can compare amounts of work without a clock.
///
/// The work runs in single steps: with ``TrapFlag`` on x86-64, and otherwise with ptrace(2). Each step takes a few
/// microseconds. So tests should count only the input that matters, and not its preparation.
///
/// The count does not depend on the load of the machine. It still varies by a few hundred instructions, because each
/// process seeds its hash tables differently.
enum InstructionCount {
    /// Whether this is a release build. Without optimization, the same work takes many more instructions.
    static let isOptimized: Bool = {
        #if DEBUG
            false
        #else
            true
        #endif
    }()

    /// Runs `work` twice, and counts the instructions of the second run. See ``of(_:)`` for the reason.
    static func ofSecondRun(_ work: () -> Void) -> Int? {
        work()
        return of(work)
    }

    /// The number of instructions that `work` executes; nil if the system does not allow single steps.
    ///
    /// The same code must have run before. Swift sets up types and globals at their first use, which takes thousands
    /// of instructions. Without an earlier run, the count would depend on the order of the tests.
    static func of(_ work: () -> Void) -> Int? {
        #if arch(x86_64)
            TrapFlag.count(work) ?? byTracing(work)
        #else
            byTracing(work)
        #endif
    }

    /// Like ``of(_:)``, but always counts in a child process that traces this thread.
    static func byTracing(_ work: () -> Void) -> Int? {
        let board = mmap(nil, 4_096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0)!
            .assumingMemoryBound(to: Int.self)
        defer { munmap(board, 4_096) }
        let (trace, thread, tally) = (Self.trace, Self.currentThread(), Tally())
        let tracer = fork()
        if tracer == 0 { follow(thread, trace, tally, board) }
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
        /// An `iovec` that tells ptrace where to put the registers.
        static let registerVector = 6
        static let registers = 8
    }

    /// Turns single steps into a number of instructions.
    struct Tally {
        private let allocator = Allocator()
        private var count = 0
        private var repetitions = 0
        private var previous = -1
        /// While the thread is in the allocator, this is the address at which counting continues. Otherwise it is 0.
        private var resumeAddress = 0

        /// The number of instructions so far.
        ///
        /// Depending on the addresses, memcpy uses `rep movsb`, which takes a step for each byte, or a loop that takes
        /// about one for every 12 bytes. Both must count alike.
        var total: Int { count + repetitions / 12 }

        /// Counts the instruction at `address`. Calls `returnAddress` only at the first instruction of a function.
        mutating func addStep(at address: Int, returnAddress: () -> Int) {
            if address == resumeAddress { resumeAddress = 0 }
            guard resumeAddress == 0 else { return }
            if address == allocator.malloc || address == allocator.free {
                resumeAddress = returnAddress()
                count += Allocator.instructionsPerCall
            } else if address == previous {
                repetitions += 1
            } else {
                count += 1
            }
            previous = address
        }
    }

    /// The addresses of `malloc` and `free`.
    ///
    /// Their work depends on what other tests have left in the heap: one call can take thousands of instructions. So
    /// each call counts as the same number of instructions.
    private struct Allocator {
        /// The average for a call that the thread's own cache of free blocks can serve.
        static let instructionsPerCall = 64

        let malloc = Int(bitPattern: dlsym(nil, "malloc"))
        let free = Int(bitPattern: dlsym(nil, "free"))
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

    /// The registers of a stopped thread on x86-64 or ARM64. The indexes follow `user_regs_struct` in <sys/user.h>.
    private struct Registers {
        let thread: Int32
        let trace: Trace
        let board: UnsafeMutablePointer<Int>

        init(of thread: Int32, _ trace: Trace, _ board: UnsafeMutablePointer<Int>) {
            (self.thread, self.trace, self.board) = (thread, trace, board)
            let (getRegisterSet, generalRegisters): (Int32, UInt) = (0x4204, 1)  // NT_PRSTATUS
            board[Place.registerVector] = Int(bitPattern: board + Place.registers)
            board[Place.registerVector + 1] = 512
            _ = trace(getRegisterSet, thread, generalRegisters, UInt(bitPattern: board + Place.registerVector))
        }

        /// The address of the next instruction.
        var instructionAddress: Int {
            #if arch(x86_64)
                board[Place.registers + 16]
            #else
                board[Place.registers + 32]
            #endif
        }

        /// The address to which a function will return. Valid only at the function's first instruction.
        var returnAddress: Int {
            #if arch(x86_64)
                let (peekData, stackPointer): (Int32, Int) = (2, board[Place.registers + 19])
                return trace(peekData, thread, UInt(bitPattern: stackPointer), 0)
            #else
                return board[Place.registers + 30]
            #endif
        }
    }

    /// The code of the child process. After a fork it must not allocate memory or take a lock.
    private static func follow(
        _ thread: Int32, _ trace: Trace, _ emptyTally: Tally, _ board: UnsafeMutablePointer<Int>
    ) -> Never {
        let (singleStep, detach, seize, interrupt): (Int32, Int32, Int32, Int32) = (9, 17, 0x4206, 0x4207)
        let allThreads: Int32 = 0x4000_0000  // __WALL
        while board[Place.isAllowed] == 0 { usleep(100) }
        guard trace(seize, thread, 0, 0) == 0 else {
            board[Place.answer] = -1
            _exit(1)
        }
        var status: Int32 = 0
        _ = trace(interrupt, thread, 0, 0)
        _ = waitpid(thread, &status, allThreads)
        // Answer only now that the thread has stopped. Otherwise it could do some of the work before the first step.
        board[Place.answer] = 1
        var tally = emptyTally
        while board[Place.isDone] == 0, trace(singleStep, thread, 0, 0) == 0 {
            _ = waitpid(thread, &status, allThreads)
            guard board[Place.isCounting] == 1 else { continue }
            let registers = Registers(of: thread, trace, board)
            tally.addStep(at: registers.instructionAddress) { registers.returnAddress }
        }
        board[Place.count] = tally.total
        _ = trace(detach, thread, 0, 0)
        _exit(0)
    }
}
