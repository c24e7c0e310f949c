import Model
import Runtime
import Testing

@Suite("A node that is short of memory")
struct EvictionOrderTests {
    private func connection(_ user: String, from host: Int, _ bytes: Int) -> ConnectionMemory {
        ConnectionMemory(user: user, address: NetworkAddress("192.0.2.\(host)"), bytes: bytes)
    }

    @Test("closes the largest connections of a user first, and no more than it needs")
    func closesLargestFirst() {
        let all = [100, 130, 110, 120, 100, 100].map { connection("eve", from: 1, $0) }
        #expect(EvictionOrder.choose(among: all, freeing: 200, reserve: 0) == [1, 3])
    }

    @Test(
        "spares one large connection if another client has spread more memory over many small ones",
        arguments: ["addresses", "users", "anonymous connections", "connections behind the same proxy"])
    func findsSpreadMemory(over spread: String) {
        let small = (1...100).map { number in
            switch spread {
            case "addresses": connection("eve", from: number, 10)
            case "users": connection("eve\(number)", from: 1, 10)
            case "anonymous connections": connection("", from: 1, 10)
            default: connection("eve", from: 200, 10)
            }
        }
        let chosen = EvictionOrder.choose(among: [connection("ann", from: 200, 100)] + small, freeing: 300, reserve: 0)
        #expect(chosen.count == 30 && !chosen.contains(0))
    }

    @Test("closes only the worst offender at first, even if the estimates say that this is not enough")
    func distrustsEstimates() {
        let all = [connection("ann", from: 1, 10), connection("eve", from: 2, 100)]
        #expect(EvictionOrder.choose(among: all, freeing: 10_000, reserve: 0) == [1])
    }

    @Test("closes large connections if it is far above its limit, even if they seem to use little in total")
    func lastResort() {
        let all = [connection("ann", from: 1, 5_000), connection("eve", from: 2, 1 << 20)]
        let limit = 8 << 30
        #expect(EvictionOrder.choose(among: all, used: 10 << 30, limit: limit, isEmergency: false).isEmpty)
        #expect(EvictionOrder.choose(among: all, used: 10 << 30, limit: limit, isEmergency: true) == [1])
        #expect(EvictionOrder.choose(among: [all[0]], used: 10 << 30, limit: limit, isEmergency: true).isEmpty)
    }

    @Test("has another emergency only if its memory has grown since the last one")
    func emergencies() {
        var emergency = MemoryEmergency(limit: 3_200)
        let reached = [3_500, 3_700, 3_700, 3_750, 3_850, 3_300, 3_650].map { emergency.isReached(at: $0) }
        #expect(reached == [false, true, false, false, true, false, true])
    }

    @Test("notices an emergency while it writes, until the memory shrinks or a second has passed")
    func emergenciesWhileWriting() {
        var bufferGuard = BufferGuard(limit: 3_200)
        let step = BufferGuard.measuringInterval
        let writes: [(bytes: Int, second: Int, used: Int)] = [
            (step, 0, 3_500), (1, 0, 3_700), (step, 0, 3_700), (1, 0, 3_700), (step, 2, 3_700), (step, 2, 3_900),
            (step, 2, 3_500),
        ]
        let answers = writes.map { write in
            bufferGuard.isInEmergency(afterBuffering: write.bytes, at: .zero + .seconds(write.second)) { write.used }
        }
        #expect(answers == [false, false, true, true, false, true, false])
    }

    @Test("treats an emergency as critical above nineteen sixteenths of its limit")
    func criticalEmergencies() {
        var bufferGuard = BufferGuard(limit: 3_200)
        let answers = [3_700, 3_800, 3_801, 3_700].map { used in
            bufferGuard.isInEmergency(afterBuffering: BufferGuard.measuringInterval, at: .zero + .seconds(1)) { used }
                && bufferGuard.isCritical
        }
        #expect(answers == [false, false, true, false])
    }

    @Test("foresees that a large amount would pass the critical level")
    func looksAhead() {
        var bufferGuard = BufferGuard(limit: 160 << 20)
        _ = bufferGuard.isInEmergency(afterBuffering: BufferGuard.measuringInterval, at: .zero) { 100 << 20 }
        let answers = [90, 91].map { (mebibytes: Int) in bufferGuard.wouldBecomeCritical(adding: mebibytes << 20) }
        #expect(answers == [false, true])
    }

    @Test("allows no large step in a critical emergency, and no huge step after it", arguments: [3_700, 3_900])
    func largeSteps(used: Int) {
        var bufferGuard = BufferGuard(limit: 3_200)
        let later = MonotonicTime.zero + .seconds(60)
        _ = bufferGuard.isInEmergency(afterBuffering: BufferGuard.measuringInterval, at: .zero) { used }
        let answers = [
            bufferGuard.canSpare(100_000, at: .zero), bufferGuard.canSpare(100_000, at: later),
            bufferGuard.canSpare(3_000_000, at: later),
        ]
        let expected: [Bool] = used == 3_700 ? [true, true, true] : [false, true, false]
        #expect(answers == expected)
    }

    @Test("spares nothing above five quarters of its limit, until the memory shrinks")
    func exhaustion() {
        var bufferGuard = BufferGuard(limit: 3_200)
        _ = bufferGuard.isInEmergency(afterBuffering: BufferGuard.measuringInterval, at: .zero) { 4_001 }
        var answers: [Bool] = []
        for (second, used) in [(60, 4_001), (61, 3_900)] {
            let now = MonotonicTime.zero + .seconds(second)
            _ = bufferGuard.isInEmergency(afterBuffering: 1, at: now) { used }
            answers.append(bufferGuard.canSpare(100_000, at: now))
        }
        #expect(answers == [false, true])
    }

    @Test("extends an emergency for ten seconds while its resident memory is above five quarters of its limit")
    func emergenciesAboveTheCeiling() {
        func isCritical(resident: Int, heap: Int) -> [Bool] {
            var bufferGuard = BufferGuard(limit: 3_200, heapInUse: { heap })
            let step = BufferGuard.measuringInterval
            return [1, 3, 10, 12].map { (second: Int) -> Bool in
                let now = MonotonicTime.zero + .seconds(second)
                let isInEmergency = bufferGuard.isInEmergency(afterBuffering: step, at: now) { resident }
                return isInEmergency && bufferGuard.isCritical
            }
        }
        #expect(isCritical(resident: 4_001, heap: 3_700) == [true, true, true, false])
        #expect(isCritical(resident: 4_000, heap: 3_900) == [true, false, false, false])
        #expect(isCritical(resident: 4_001, heap: 3_600) == [false, false, false, false])
    }

    @Test("notices at once if the memory grows again after the allocator has returned its free memory")
    func growthAfterTrimming() {
        var heap = 2_000
        var bufferGuard = BufferGuard(limit: 3_200, heapInUse: { heap })
        var answers: [Bool] = []
        for (resident, inUse) in [(3_700, 2_000), (2_000, 2_000), (3_700, 3_700)] {
            heap = inUse
            let step = BufferGuard.measuringInterval
            answers.append(bufferGuard.isInEmergency(afterBuffering: step, at: .zero + .seconds(1)) { resident })
        }
        #expect(answers == [false, false, true])
    }

    @Test("notices at once if the allocator has reused its free memory, and asks the system for more")
    func growthAfterReuse() {
        var heap = 2_000
        var bufferGuard = BufferGuard(limit: 3_200, heapInUse: { heap })
        var answers: [Bool] = []
        for (resident, inUse) in [(3_700, 2_000), (3_900, 3_900)] {
            heap = inUse
            let step = BufferGuard.measuringInterval
            answers.append(bufferGuard.isInEmergency(afterBuffering: step, at: .zero + .seconds(1)) { resident })
        }
        #expect(answers == [false, true] && bufferGuard.isCritical)
    }

    @Test("closes nothing if its connections are not the cause")
    func keepsReserve() {
        #expect(EvictionOrder.choose(among: [connection("ann", from: 1, 100)], freeing: 10_000, reserve: 100).isEmpty)
        #expect(EvictionOrder.choose(among: [], freeing: 10_000, reserve: 0).isEmpty)
    }
}
