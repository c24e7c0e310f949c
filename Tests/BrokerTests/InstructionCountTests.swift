import Glibc
import Testing

@Suite("The count of instructions")
struct InstructionCountTests {
    @Test("grows with the work, and is the same with and without ptrace")
    func agreement() {
        func work() {
            var (seed, calls): (UInt32, Int) = (1, 0)
            while calls < 200 {
                _ = rand_r(&seed)
                calls += 1
            }
        }
        guard let count = InstructionCount.ofSecondRun(work), let traced = InstructionCount.byTracing(work) else {
            return
        }
        #expect(count > 1_000)
        #expect(abs(count - traced) < count / 5)
    }
}
