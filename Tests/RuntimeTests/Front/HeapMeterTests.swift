import Model
import Runtime
import Testing

@Suite("A heap meter")
struct HeapMeterTests {
    /// A heap that has no memory to spare. Its counters are about to wrap around.
    private final class Heap {
        private let counters = UnsafeMutablePointer<UInt64>.allocate(capacity: 2)
        var timeIfCritical: MonotonicTime?

        init() { counters.initialize(repeating: UInt64.max - 10, count: 2) }

        deinit { counters.deallocate() }

        func makeMeter() -> HeapMeter {
            let first = UnsafePointer<UInt64>(counters)
            return HeapMeter(
                counters: (allocated: first, freed: first + 1), canSpare: { _ in false },
                timeIfCritical: { self.timeIfCritical })
        }

        func grow(by bytes: Int) { counters[bytes < 0 ? 1 : 0] &+= UInt64(bytes.magnitude) }
    }

    private let heap = Heap()

    @Test("objects only to a step that keeps much memory", arguments: [1_000, 100_000])
    func largeSteps(kept: Int) {
        let meter = heap.makeMeter()
        let mark = meter.beginStep()
        heap.grow(by: 500_000 + kept)
        heap.grow(by: -500_000)
        let isAllowed = meter.endStep(mark)
        #expect(isAllowed == (kept == 1_000))
    }

    @Test("does not blame a step for the steps inside it")
    func nestedSteps() {
        let meter = heap.makeMeter()
        let input = meter.beginStep()
        let delivery = meter.beginStep()
        heap.grow(by: 100_000)
        meter.endSharedStep(delivery)
        let reply = meter.beginStep()
        heap.grow(by: 100_000)
        let answers = [meter.endStep(reply), meter.endStep(input)]
        #expect(answers == [false, true])
    }

    @Test("asks for a measurement after each mebibyte of growth, however much was freed before")
    func measurements() {
        let meter = heap.makeMeter()
        var answers: [Bool] = []
        for bytes in [600_000, 600_000, 600_000, -9_000_000, 1_200_000] {
            heap.grow(by: bytes)
            answers.append(meter.isMeasurementDue())
        }
        #expect(answers == [false, true, false, false, true])
    }

    @Test("limits the rate of growth only in a critical shortage", arguments: [false, true])
    func allowance(isCritical: Bool) {
        let meter = heap.makeMeter()
        var answers: [Bool] = []
        for seconds: Int in [1, 1, 1, 1, 1, 2] {
            let now: MonotonicTime = MonotonicTime.zero + Duration.seconds(seconds)
            if isCritical { heap.timeIfCritical = now }
            heap.grow(by: 600_000)
            answers.append(meter.allowsGrowth())
        }
        let expected: [Bool] = [true, true, true, !isCritical, !isCritical, true]
        #expect(answers == expected)
    }

    @Test("sees no growth if the allocator has no counters")
    func withoutCounters() {
        let meter = HeapMeter(counters: nil, canSpare: { _ in false })
        let answers = [meter.endStep(meter.beginStep()), meter.isMeasurementDue()]
        #expect(answers == [true, false])
    }
}
