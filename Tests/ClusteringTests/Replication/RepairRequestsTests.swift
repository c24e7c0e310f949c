import Clustering
import Model
import Testing

@Suite("Repair requests")
struct RepairRequestsTests {
    private let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 100))
    private let second = NodeID(rawValue: 2)
    private let third = NodeID(rawValue: 3)
    private let timeout = Duration.seconds(10)

    private func run(_ positions: ClosedRange<UInt64>) -> AbsentRange {
        AbsentRange(origin: origin, slot: .system, from: positions.lowerBound, to: positions.upperBound)
    }

    private func record(_ position: UInt64) -> Record {
        Record(
            origin: origin, slot: .system, position: position, time: HybridTime(milliseconds: 1, counter: 0), seen: 0,
            body: .member(MemberRecord(node: origin.node, name: "one")))
    }

    @Test("go to one peer at a time, and to the next peer for records that the first one lacks")
    func next() {
        var requests = RepairRequests()
        requests.add([run(1...3)], at: .zero)
        #expect(requests.next(for: second, at: .zero) == run(1...3))
        #expect(requests.next(for: second, at: .zero) == nil && requests.next(for: third, at: .zero) == nil)
        let isMissing = requests.keepIfMissing(record(2), from: second, at: .zero)
        #expect(isMissing)
        #expect(
            !requests.keepIfMissing(record(2), from: second, at: .zero)
                && !requests.keepIfMissing(record(4), from: second, at: .zero))
        requests.answered(run(1...3), by: second)
        #expect(requests.next(for: second, at: .zero) == nil)
        #expect(requests.next(for: third, at: .zero) == run(1...1))
        #expect(requests.drainRecovered().map(\.position) == [2] && requests.drainRecovered().isEmpty)
    }

    @Test("end only when every peer that may have the records has answered")
    func settled() {
        var requests = RepairRequests()
        requests.add([run(1...3)], at: .zero)
        let holders = [second, third]
        func removeCompleted() -> [RepairOutcome] {
            let runs = requests.drainChanged()
            return requests.removeCompleted(
                among: runs, holders: holders, reachable: holders, timeout: timeout, at: .zero
            ).map(\.outcome)
        }
        for holder in holders {
            #expect(removeCompleted().isEmpty)
            _ = requests.next(for: holder, at: .zero)
            requests.answered(run(1...3), by: holder)
        }
        #expect(removeCompleted() == [.answered] && requests.isEmpty)
    }

    @Test("are reported once as unavailable while a peer that may have the records is unreachable")
    func unavailable() {
        var requests = RepairRequests()
        requests.add([run(1...3)], at: .zero)
        func outcomes(after time: Duration) -> [RepairOutcome] {
            let runs = requests.nextToCheck(1)
            return requests.removeCompleted(
                among: runs, holders: [second], reachable: [], timeout: timeout, at: .zero + time
            ).map(\.outcome)
        }
        #expect(outcomes(after: timeout - .milliseconds(1)).isEmpty)
        #expect(outcomes(after: timeout) == [.unavailable])
        #expect(outcomes(after: timeout * 2).isEmpty && requests.count == 1)
    }

    @Test("are repeated if a peer has restarted, and go to another peer if one is silent")
    func again() {
        var requests = RepairRequests()
        requests.add([run(1...3)], at: .zero)
        _ = requests.next(for: second, at: .zero)
        requests.answered(run(1...3), by: second)
        requests.forget(second)
        #expect(requests.next(for: second, at: .zero) == run(1...3))
        requests.expire(second, isReachable: true, timeout: .seconds(5), at: .zero + .seconds(4))
        #expect(requests.next(for: third, at: .zero + .seconds(4)) == nil)
        requests.expire(second, isReachable: true, timeout: .seconds(5), at: .zero + .seconds(5))
        #expect(requests.next(for: third, at: .zero + .seconds(5)) == run(1...3))
    }

    @Test("end when their records have arrived, however their ranges overlap", arguments: UInt64(1)...10)
    func overlapping(seed: UInt64) {
        var random = RandomSource(seed: seed)
        var open = (1...40 as ClosedRange<UInt64>).map { run($0...$0 + UInt64.random(in: 0...20, using: &random)) }
        var requests = RepairRequests()
        requests.add(open + open + [run(70 ... .max)], at: .zero)
        var arrived: Set<UInt64> = []
        for position in (1...69 as ClosedRange<UInt64>).shuffled(using: &random) {
            let isMissing = requests.keepIfMissing(record(position), from: second, at: .zero)
            #expect(isMissing == open.contains { $0.holds(record(position)) })
            arrived.insert(position)
            let runs = requests.drainChanged()
            let outcomes = requests.removeCompleted(
                among: runs, holders: nil, reachable: [], timeout: timeout, at: .zero)
            let ended = outcomes.map(\.run)
            #expect(ended == open.filter { arrived.isSuperset(of: $0.from...$0.to) })
            open.removeAll(where: ended.contains)
        }
        let isLastMissing = requests.keepIfMissing(record(.max), from: second, at: .zero)
        #expect(isLastMissing && requests.count == 1)
    }

    @Test("return to a range that was skipped because another peer was asked for it")
    func skipped() {
        var requests = RepairRequests()
        requests.add([run(1...1), run(3...3), run(5...5)], at: .zero)
        #expect(requests.next(for: second, at: .zero) == run(1...1))
        #expect(requests.next(for: third, at: .zero) == run(3...3))
        requests.answered(run(1...1), by: second)
        requests.answered(run(3...3), by: third)
        #expect(requests.next(for: third, at: .zero) == run(1...1))
        #expect(requests.next(for: second, at: .zero) == run(3...3))
    }
}
