import Runtime
import Testing

@Suite("The time budget for pages from the log")
struct PageBudgetTests {
    /// Counts the pages of 100 µs each that the loop handles before it pauses again.
    private func pages(afterPause pause: Duration, hasMoreReaders: Bool = false) -> Int {
        var budget = PageBudget(afterPause: pause)
        var count = 0
        while count < 1_000, !budget.needsPause(hasMoreReaders: hasMoreReaders) {
            budget.spend(.microseconds(100))
            count += 1
        }
        return count
    }

    @Test("is small if the loop has little other work")
    func idleLoop() { #expect(pages(afterPause: .microseconds(50)) == 5) }

    @Test("gives readers half of a busy loop")
    func busyLoop() { #expect(pages(afterPause: .milliseconds(4)) == 40) }

    @Test("never exceeds one turn")
    func longPause() { #expect(pages(afterPause: .seconds(60)) == 50) }

    @Test("keeps the readers of one page together")
    func sharedPage() { #expect(pages(afterPause: .zero, hasMoreReaders: true) == 1_000) }
}
