import Model
import Runtime
import Testing

@Suite("The transfer meter of a bus connection")
struct TransferMeterTests {
    @Test("reports the time in the middle of frames in portions of 100 ms or more, less the idle time")
    func reports() {
        var meter = TransferMeter()
        let reads: [(milliseconds: Int, isIncomplete: Bool)] = [
            (0, true), (60, false), (5_000, false), (9_000, true), (9_050, true), (9_100, true), (9_400, false),
        ]
        let reports: [Int64?] = reads.map { read in
            let now = MonotonicTime.zero + .milliseconds(read.milliseconds)
            return meter.noteRead(leavingFrameIncomplete: read.isIncomplete, at: now)?.milliseconds
        }
        let expected: [Int64?] = [nil, nil, nil, nil, nil, 100, 300]
        #expect(reports == expected)
    }
}
