import Journal
import Model
import Simulator
import Testing

@Suite("Copies of one message in a log")
struct FoldingTests {
    private let minute: UInt64 = 60_000

    /// A log with several copies of one message. Each copy is given by its origin and its time in minutes, in order of
    /// arrival.
    private func log(
        _ copies: [(origin: Origin, minutes: UInt64)], retention: Retention = .unlimited
    ) throws -> Log {
        var author = Author()
        var log = try Log.open(MemoryStorage()).log
        try log.store([author.creation(retention: retention)])
        for copy in copies { try log.store([author.message(copy.origin, time: copy.minutes * minute, id: "m")]) }
        return log
    }

    private func shown(_ log: Log, at minutes: UInt64 = 60) throws -> [Int64] {
        var log = log
        return try log.history(at: .at(Int64(minutes * minute))).times.map { $0 / Int64(minute) }
    }

    @Test("count as distinct messages beyond the first 64")
    func limit() throws {
        let copies: [(origin: Origin, minutes: UInt64)] = (1...66).map { (origin: .first, minutes: $0) }
        #expect(try shown(log(copies), at: 70) == [1, 65, 66])
    }

    @Test("appear once in history, with the earliest time, in any order of arrival")
    func order() throws {
        let copies: [(Origin, UInt64)] = [(.first, 20), (.second, 24), (.third, 28)]
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            var log = try log(order.map { copies[$0] })
            #expect(try shown(log) == [20], "\(order)")
            #expect(try log.follow(at: .at(0)).times.count == 1)
        }
    }

    @Test("reach a queue group as the earliest copy, even after the group has read a later one")
    func group() throws {
        let copies: [(Origin, UInt64)] = [(.first, 20), (.second, 24)]
        let cursor = Cursor([Origin.second.partition: 1])
        for order in [[0, 1], [1, 0]] {
            var log = try log(order.map { copies[$0] })
            #expect(try log.follow(cursor: cursor, at: .at(0), isForGroup: true).times == [Int64(20 * minute)])
            #expect(try log.follow(cursor: cursor, at: .at(0)).times.isEmpty)
        }
    }

    @Test("can each be read from their own partition")
    func onePartition() throws {
        var log = try log([(.first, 20), (.second, 24)])
        #expect(try log.follow(at: .at(0), only: Origin.first.partition).times == [Int64(20 * minute)])
        #expect(try log.follow(at: .at(0), only: Origin.second.partition).times == [Int64(24 * minute)])
    }

    @Test("count as separate messages if their times differ by more than the duplicate window")
    func apart() throws {
        for copies in [[(Origin.first, UInt64(20)), (.second, 26)], [(.second, 26), (.first, 20)]] {
            #expect(try shown(try log(copies)) == [20, 26])
        }
    }

    @Test("replace each other when retention drops one or one is damaged")
    func place() throws {
        let copies: [(origin: Origin, minutes: UInt64)] = [(.first, 20), (.second, 24)]
        #expect(try shown(try log(copies, retention: Retention(messages: 1))) == [24])
        var both = try log(copies, retention: Retention(seconds: 36 * 60))
        #expect(try shown(both, at: 50) == [20])
        #expect(try both.follow(at: .at(Int64(58 * minute))).times == [Int64(24 * minute)])
        // A reader that has already seen the dropped copy does not receive the other copy.
        let seen = try both.follow(cursor: Cursor([Origin.first.partition: 1]), at: .at(Int64(58 * minute)))
        #expect(seen.messages.isEmpty && seen.gaps.isEmpty)
    }

    @Test("are shown if the earlier copy was dropped before they arrived")
    func late() throws {
        var author = Author()
        var log = try Log.open(MemoryStorage()).log
        try log.store([author.creation(retention: Retention(messages: 2))])
        try log.store([author.message(time: 20 * minute, id: "m")])
        for _ in 0..<2 { try log.store([author.message(time: 21 * minute)]) }
        #expect(try shown(log) == [21, 21])
        try log.store([author.message(.second, time: 22 * minute, id: "m")])
        #expect(try shown(log) == [21, 22])
    }

    @Test("are still recognized after another epoch is forgotten")
    mutating func forgotten() throws {
        let old = Origin(node: .init(rawValue: 9), epoch: Epoch(rawValue: 1 << 16))
        let new = Origin(node: .init(rawValue: 9), epoch: Epoch(rawValue: 2 << 16))
        let day: UInt64 = 86_400_000
        var author = Author()
        var log = try Log.open(MemoryStorage()).log
        try log.store([author.creation(retention: Retention(seconds: 86_400)), author.message(old, time: 1)])
        try log.store([author.message(new, time: 91 * day), author.message(.first, time: 91 * day, id: "m")])
        #expect(try log.compact(at: .at(Int64(91 * day))).forgotten == [old])
        try log.store([author.message(.second, time: 91 * day + 1, id: "m")])
        #expect(try log.history(at: .at(Int64(91 * day))).messages.count == 2)
    }
}
