import Model
import Runtime
import Testing

@Suite("The watch on a fragmented heap")
struct FragmentationWatchTests {
    /// The decisions for a series of measurements. The limit is 320 bytes.
    private func decisions(_ unused: [Int], resident: Int = 200, interval: Duration = .seconds(2)) -> [Bool] {
        var (watch, now) = (FragmentationWatch(limit: 320), MonotonicTime.zero)
        return unused.map { (bytes: Int) -> Bool in
            now = now + interval
            return watch.isDue(resident: resident, at: now) { bytes }
        }
    }

    @Test("does nothing while the node has plenty of memory, or wastes little")
    func quiet() {
        #expect(decisions([150], resident: 160) == [false])
        #expect(decisions([40, 41]) == [false, true])
    }

    @Test("asks again at once only if more memory is unused than the last defragmentation left")
    func repetition() {
        #expect(decisions([150, 150, 60, 70, 71]) == [true, false, false, false, true])
    }

    @Test("tries again after a minute if as much memory is still unused")
    func expiry() {
        #expect(decisions([150, 150, 150], interval: .seconds(30)) == [true, false, true])
    }

    @Test("measures only every two seconds")
    func interval() {
        #expect(decisions([50, 100, 150], interval: .seconds(1)) == [true, false, true])
    }
}
