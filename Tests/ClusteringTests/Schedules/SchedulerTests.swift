import Clustering
import Model
import Testing

@Suite("A scheduler")
struct SchedulerTests {
    private let nodes = (1...3).map { NodeID(rawValue: UInt64($0)) }

    private func schedule(
        _ id: String = "s", every interval: Duration = .seconds(5), created: Int64 = 100_000,
        action: Schedule.Action = .query(sql: "SELECT 1", parameters: [])
    ) -> Schedule {
        Schedule(
            id: id, name: id, timing: .interval(interval), action: action,
            creator: Principal(user: "ann", roles: []), created: WallTime(milliseconds: created))
    }

    private func dues(_ firings: [Scheduler.Firing]) -> [Int64] { firings.map(\.due.milliseconds) }

    private func at(_ milliseconds: Int64) -> WallTime { WallTime(milliseconds: milliseconds) }

    /// The nodes, sorted by their priority for a schedule.
    private func order(_ schedule: Schedule) -> [NodeID] { Scheduler.order(of: schedule.id, nodes) }

    @Test("assigns each schedule to one living member, and spreads the schedules over all members")
    func shares() {
        var counts: [NodeID: Int] = [:]
        for number in 0..<300 {
            let order = Scheduler.order(of: "schedule_\(number)", nodes)
            #expect(order == Scheduler.order(of: "schedule_\(number)", nodes.reversed()) && Set(order).count == 3)
            counts[order[0], default: 0] += 1
            // If the member with the highest priority is gone, the schedule goes to the next one.
            #expect(Scheduler.order(of: "schedule_\(number)", nodes.filter { $0 != order[0] }).first == order[1])
        }
        #expect(nodes.allSatisfy { counts[$0, default: 0] > 60 }, "\(counts)")
    }

    @Test("fires a due schedule once, and only on the member that owns it")
    func firing() {
        let schedule = schedule()
        var fired: [NodeID: [Int64]] = [:]
        var schedulers = Dictionary(uniqueKeysWithValues: nodes.map { ($0, Scheduler(own: $0)) })
        for time in stride(from: 100_000 as Int64, through: 120_000, by: 250) {
            for node in nodes {
                let firings = schedulers[node]!.advance(to: at(time), schedules: [schedule], living: nodes)
                fired[node, default: []] += dues(firings)
                if !firings.isEmpty { schedulers[node]!.finished(schedule.id) }
            }
        }
        #expect(fired[order(schedule)[0]] == [105_000, 110_000, 115_000, 120_000])
        #expect(order(schedule).dropFirst().allSatisfy { fired[$0] == [] })
    }

    @Test("catches up on at most the last 30 seconds of firings of a member that died")
    func makingUp() {
        let schedule = schedule()
        let heir = order(schedule)[1]
        var scheduler = Scheduler(own: heir)
        #expect(scheduler.advance(to: at(200_000), schedules: [schedule], living: nodes).isEmpty)
        let living = nodes.filter { $0 != order(schedule)[0] }
        let firings = scheduler.advance(to: at(202_000), schedules: [schedule], living: living)
        #expect(dues(firings) == [175_000, 180_000, 185_000, 190_000, 195_000, 200_000])
        #expect(firings.allSatisfy { $0.schedule == schedule })
    }

    @Test("skips firings that were due during a long downtime or before the schedule was created")
    func downtime() {
        let owner = order(schedule())[0]
        var scheduler = Scheduler(own: owner)
        #expect(dues(scheduler.advance(to: at(106_000), schedules: [schedule()], living: nodes)) == [105_000])
        scheduler.finished("s")
        #expect(dues(scheduler.advance(to: at(4_000_000), schedules: [schedule()], living: nodes)).first == 3_975_000)
        var other = Scheduler(own: owner)
        #expect(other.advance(to: at(104_000), schedules: [schedule()], living: nodes).isEmpty)
    }

    @Test("does not start a schedule again while it is still running")
    func overlaps() {
        let schedule = schedule(every: .seconds(1))
        var scheduler = Scheduler(own: order(schedule)[0])
        #expect(dues(scheduler.advance(to: at(101_000), schedules: [schedule], living: nodes)) == [101_000])
        #expect(scheduler.advance(to: at(102_000), schedules: [schedule], living: nodes).isEmpty)
        scheduler.finished("s")
        #expect(dues(scheduler.advance(to: at(103_000), schedules: [schedule], living: nodes)) == [103_000])
    }

    @Test("later publishes the firings that became due while it was catching up for a dead member")
    func catchingUp() throws {
        let publish = Schedule.Action.publish(topic: try TopicName("t"), payload: [], event: "e", key: nil)
        let schedule = schedule(every: .seconds(1), action: publish)
        let order = order(schedule)
        var heir = Scheduler(own: order[1])
        let rest = [order[1], order[2]]
        #expect(dues(heir.advance(to: at(102_100), schedules: [schedule], living: rest)) == [101_000, 102_000])
        // The firings above are still being published when the next ones are due.
        for time in [102_600, 103_100, 104_100] as [Int64] {
            #expect(heir.advance(to: at(time), schedules: [schedule], living: rest).isEmpty)
        }
        heir.finished(schedule.id)
        #expect(dues(heir.advance(to: at(104_300), schedules: [schedule], living: rest)) == [103_000, 104_000])
        heir.finished(schedule.id)
        #expect(heir.advance(to: at(104_600), schedules: [schedule], living: rest).isEmpty)
    }

    @Test("skips no firing after its clock was ahead, and does not repeat a recent firing")
    func clockAhead() {
        let schedule = schedule()
        var scheduler = Scheduler(own: order(schedule)[0])
        func look(at time: Int64) -> [Int64] {
            defer { scheduler.finished(schedule.id) }
            return dues(scheduler.advance(to: at(time), schedules: [schedule], living: nodes))
        }
        #expect(look(at: 106_000) == [105_000])
        #expect(look(at: 111_000) == [110_000])
        // The clock goes back by two seconds.
        #expect(look(at: 109_000) == [] && look(at: 110_500) == [] && look(at: 115_000) == [115_000])
        // The clock jumps ahead by an hour, and then back.
        #expect(look(at: 3_700_000).count == 6)
        #expect(look(at: 121_000).last == 120_000)
        #expect(look(at: 126_000) == [125_000])
    }

    @Test("fires with the same id on both sides of a partition")
    func partition() {
        let schedule = schedule()
        let order = order(schedule)
        var (left, right) = (Scheduler(own: order[0]), Scheduler(own: order[1]))
        let here = left.advance(to: at(105_500), schedules: [schedule], living: [order[0]])
        let there = right.advance(to: at(105_700), schedules: [schedule], living: [order[1], order[2]])
        #expect(here == there && dues(here) == [105_000])
        #expect(schedule.firingID(due: here[0].due) == "s@105000")
    }
}
