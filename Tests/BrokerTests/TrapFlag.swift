import Glibc

#if arch(x86_64)
    /// Counts instructions with the processor's trap flag, which raises SIGTRAP after each instruction of a thread.
    ///
    /// This takes less than half the CPU time of ptrace, because no second process is involved.
    enum TrapFlag {
        /// The number of instructions that `work` executes; nil if the flag has no effect, as in some emulators.
        ///
        /// `work` must not block SIGTRAP. So it must not start a thread either.
        static func count(_ work: () -> Void) -> Int? {
            let overhead = countWithOverhead {}
            return overhead > 1 ? countWithOverhead(work) - overhead : nil
        }

        @inline(never)
        private static func countWithOverhead(_ work: () -> Void) -> Int {
            let tally = UnsafeMutablePointer<InstructionCount.Tally>.allocate(capacity: 1)
            defer { tally.deallocate() }
            tally.initialize(to: InstructionCount.Tally())
            var signals = sigset_t()
            sigaddset(&signals, SIGTRAP)
            pthread_sigmask(SIG_UNBLOCK, &signals, nil)
            pthread_setspecific(tallyKey, tally)
            raise(SIGTRAP)
            work()
            pthread_setspecific(tallyKey, nil)
            return tally.pointee.total
        }

        /// The key under which each counting thread keeps its tally. The first use installs the signal handler.
        private static let tallyKey: pthread_key_t = {
            var (key, action) = (pthread_key_t(), sigaction())
            action.sa_flags = SA_SIGINFO
            action.__sigaction_handler.sa_sigaction = { _, _, context in TrapFlag.step(context!) }
            let isReady = pthread_key_create(&key, nil) == 0 && sigaction(SIGTRAP, &action, nil) == 0
            precondition(isReady, "a process can handle SIGTRAP")
            return key
        }()

        /// The signal handler. It keeps the flag set while the thread has a tally, and must not allocate or lock.
        private static func step(_ context: UnsafeMutableRawPointer) {
            // The indexes follow `ucontext_t` in <sys/ucontext.h>.
            let registers = context.assumingMemoryBound(to: Int.self) + 5
            let (stackPointer, instructionPointer, flags, trapFlag) = (15, 16, 17, 0x100)
            guard let tally = pthread_getspecific(tallyKey)?.assumingMemoryBound(to: InstructionCount.Tally.self) else {
                registers[flags] &= ~trapFlag
                return
            }
            registers[flags] |= trapFlag
            tally.pointee.addStep(at: registers[instructionPointer]) {
                UnsafeMutablePointer<Int>(bitPattern: registers[stackPointer])!.pointee
            }
        }
    }
#endif
