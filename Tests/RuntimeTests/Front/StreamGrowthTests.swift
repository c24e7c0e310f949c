import Runtime
import Testing

@Suite("A delivery to an event stream")
struct StreamGrowthTests {
    @Test("is costly only if it keeps much memory and the stream's state is large")
    func isCostly() {
        let results: [Bool] = [
            HeapMeter.isCostly(growth: 4_096, state: 16_384),
            HeapMeter.isCostly(growth: 4_095, state: 100_000),
            HeapMeter.isCostly(growth: 100_000, state: 16_383),
        ]
        #expect(results == [true, false, false])
    }
}
