import Broker
import JSON
import Model
import Testing

// Acknowledged messages are not delivered again, even if an earlier message is still outstanding.

extension GroupTests {
    /// Creates a member that receives `count` messages. It acknowledges all of them except those whose numbers,
    /// starting at 1, are in `open`.
    func work(_ bench: Bench, _ count: Int, leaving open: Set<Int>) -> Member {
        let member = join(bench, 0, acknowledges: true)
        for number in 1...count { bench.publish("work", "\(number)") }
        bench.deliver()
        var shown = 0
        while shown < member.numbers.count {
            let number = member.numbers[shown]
            shown += 1
            if !open.contains(shown) { bench.send(.acknowledge(number), from: member.client) }
            bench.runUntilIdle()
        }
        bench.wait(.seconds(2))
        return member
    }

    /// Restarts the node with this ledger, and returns the messages that a new member of the group receives.
    func givenAfterRestart(_ ledger: TestLedger, _ change: (inout ShardSettings) -> Void = { _ in }) -> [String] {
        let after = bench(ledger: ledger, change)
        let heir = join(after, 0, acknowledges: true)
        after.wait(.milliseconds(200))
        after.runUntilIdle()
        return given(after, heir).map { String($0.split(separator: " ")[3]) }
    }

    @Test("give only what is open again after a restart, however much was acknowledged behind it")
    func longJob() {
        let ledger = TestLedger()
        let before = bench(ledger: ledger)
        before.create("work")
        let member = work(before, 1_000, leaving: [1])
        #expect(member.numbers.count == 1_000)
        #expect(givenAfterRestart(ledger) == ["1"])
    }

    @Test("repeat nothing that was acknowledged right before a clean stop")
    func cleanStop() {
        let ledger = TestLedger()
        let before = bench(ledger: ledger)
        before.create("work")
        let member = join(before, 0, acknowledges: true)
        for number in 1...2 { before.publish("work", "\(number)") }
        before.deliver()
        var isIdle: [Bool] = []
        for number in member.numbers {
            before.send(.acknowledge(number), from: member.client)
            before.runUntilIdle()
            before.run { isIdle.append($0.pauseGroups(at: before.now, into: &$1)) }
        }
        #expect(isIdle == [false, true])
        before.publish("work", "3")
        before.deliver()
        #expect(givenAfterRestart(ledger) == ["3"])
    }

    @Test("get no messages while the node stops, and get them when the stop is cancelled")
    func cancelledStop() {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        bench.run { _ = $0.pauseGroups(at: bench.now, into: &$1) }
        bench.publish("work", "1")
        bench.deliver()
        bench.wait(.seconds(2))
        #expect(member.numbers.isEmpty)
        bench.run { $0.resumeGroups(at: bench.now, into: &$1) }
        bench.wait(.milliseconds(200))
        bench.runUntilIdle()
        #expect(member.numbers.count == 1)
    }

    /// A record of the group, as another node writes it.
    func record(start: Cursor = Cursor(), done: Cursor = Cursor(), settled: String?) -> String {
        #"{"topic":"work","group":"g","generation":1,"start":"\#(start.compactText)","done":"\#(done.compactText)""#
            + (settled.map { #","settled":"\#($0)""# } ?? "") + "}"
    }

    private func ranges(_ ranges: [ClosedRange<UInt64>], of partition: Partition) -> String {
        var all = OffsetRanges()
        for range in ranges { all.insert(after: range.lowerBound - 1, through: range.upperBound, of: partition) }
        return all.compactText
    }

    @Test("give out what a node has left but for what it has recorded, whether that has a hole or not")
    func takeoverWithRanges() {
        let peer = TestLedger.origin(2)
        let (bench, member) = besides([peer])
        for number in 1...9 { bench.publishRemotely("work", "\(number)") }
        let partition = Partition(origin: peer, generation: 1)
        bench.publishRemotely(
            "$groups", record(done: Cursor([partition: 1]), settled: ranges([3...4, 6...8], of: partition)))
        // Ranges in an unknown format are ignored. The other fields of the record still apply.
        bench.publishRemotely("$groups", record(done: Cursor([partition: 2]), settled: "_w"))
        #expect(given(bench, member).isEmpty)
        bench.peersAre([])
        bench.wait(.seconds(2))
        bench.runUntilIdle()
        #expect(given(bench, member).map { $0.split(separator: " ")[3] } == ["5", "9"])
    }

    @Test(
        "record what was acknowledged before or after they leave a partition to a node that has started",
        arguments: [500, 1_500])
    func handover(milliseconds: Int) {
        let (bench, member) = besides([TestLedger.origin(2)])
        for number in 1...2 { bench.publishRemotely("work", "\(number)") }
        func givenWhenAlone() -> [Substring] {
            bench.peersAre([])
            for _ in 0..<2 {
                bench.wait(.seconds(2))
                bench.runUntilIdle()
            }
            return given(bench, member).map { $0.split(separator: " ")[3] }
        }
        #expect(givenWhenAlone() == ["1", "2"])
        // One of these nodes gets the partition after a second.
        bench.peersAre((3...40).map { TestLedger.origin($0) })
        bench.wait(.milliseconds(milliseconds))
        for number in member.numbers.prefix(1) { bench.send(.acknowledge(number), from: member.client) }
        bench.wait(.seconds(2))
        #expect(givenWhenAlone() == ["2"])
    }

    @Test("that were made on two sides of a partition give out what lies between their beginnings")
    func beginnings() {
        let bench = bench()
        bench.create("work")
        for number in 1...5 { bench.publish("work", "\(number)") }
        bench.deliver()
        let member = join(bench, 0, acknowledges: true)
        for number in 6...9 { bench.publish("work", "\(number)") }
        bench.deliver()
        for number in [0, 1, 3] { bench.send(.acknowledge(member.numbers[number]), from: member.client) }
        bench.wait(.seconds(2))
        #expect(given(bench, member).count == 4)
        // The other node had seen three messages when it created the group.
        let own = Partition(origin: bench.ledger.origin, generation: 1)
        bench.publishRemotely("$groups", record(start: Cursor([own: 3]), settled: nil))
        bench.runUntilIdle()
        #expect(given(bench, member).map { $0.split(separator: " ")[3] } == ["4", "5"])
        bench.publishRemotely("$groups", record(start: Cursor([own: 1]), settled: nil))
        bench.runUntilIdle()
        #expect(given(bench, member).map { $0.split(separator: " ")[3] } == ["2", "3"])
    }

    @Test("keep the longest ranges at the limit, and lose nothing there")
    func limit() {
        func widen(_ settings: inout ShardSettings) {
            settings.groups.window = 10_000
            settings.requests.openPerConnection = 10_000
        }
        let ledger = TestLedger()
        let before = bench(ledger: ledger, widen)
        before.create("work")
        // Every third message up to number 1,198 is outstanding. This makes 399 ranges of two messages, and a long one
        // at the end.
        let open = Set((0..<400).map { $0 * 3 + 1 })
        _ = work(before, 1_500, leaving: open)
        #expect(records(before).map(\.utf8.count).max()! < 2_000)
        let again = Set(givenAfterRestart(ledger, widen).map { Int($0)! })
        #expect(again.isSuperset(of: open))
        #expect(again.count == 400 + 2 * (399 - 255))
    }
}

@Suite("Ranges of offsets")
struct OffsetRangesTests {
    private let partitions = (1...3).map { Partition(origin: TestLedger.origin($0), generation: 1) }

    @Test("hold what was inserted, and come through their text as they are", arguments: 1...20 as ClosedRange<UInt64>)
    func model(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var (ranges, expected) = (OffsetRanges(), Set<[UInt64]>())
        for _ in 0..<30 {
            let place = Int.random(in: 0..<3, using: &random)
            let first = UInt64.random(in: 0...200, using: &random)
            let last = UInt64.random(in: 0...220, using: &random)
            let holes = (0..<5).map { _ in UInt64.random(in: 0...220, using: &random) }.sorted()
            ranges.insert(after: first, through: last, of: partitions[place], without: holes)
            guard first < last else { continue }
            for offset in first + 1...last where !holes.contains(offset) { expected.insert([UInt64(place), offset]) }
        }
        for place in 0..<3 {
            for offset in 0...230 as ClosedRange<UInt64> {
                #expect(
                    ranges.contains(offset, of: partitions[place]) == expected.contains([UInt64(place), offset]),
                    "seed \(seed): \(offset)")
            }
        }
        #expect(try OffsetRanges(compactText: ranges.compactText) == ranges)
    }

    @Test("take the highest numbers, and refuse a text that is damaged")
    func extremes() throws {
        var ranges = OffsetRanges()
        ranges.insert(after: .max, through: .max, of: partitions[0])
        #expect(ranges.isEmpty)
        ranges.insert(after: .max - 2, through: .max, of: partitions[0], without: [.max])
        ranges.insert(after: 0, through: 5, of: partitions[0], without: [0, 5, .max])
        #expect(ranges.contains(.max - 1, of: partitions[0]) && ranges.count == 2)
        #expect(try OffsetRanges(compactText: ranges.compactText) == ranges)
        let bytes = try #require(base64URLDecode(ranges.compactText.utf8))
        for place in bytes.indices {
            for bit in 0..<8 {
                var damaged = bytes
                damaged[place] ^= 1 << bit
                // All ranges that can be decoded can also be encoded and decoded again.
                guard let read = try? OffsetRanges(compactText: base64URLEncode(damaged)) else { continue }
                #expect(try OffsetRanges(compactText: read.compactText) == read)
            }
            #expect(throws: FormatError.self) { try OffsetRanges(compactText: base64URLEncode(Array(bytes[..<place]))) }
        }
    }
}
