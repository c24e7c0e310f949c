import Clustering
import Journal
import Model
import Testing

@Suite("Presence on a lane")
struct PresenceTests {
    private let topic: TopicName

    init() throws {
        topic = try TopicName("room")
    }

    private func key(_ connection: String) -> PresenceKey { PresenceKey(.member, in: topic, connection: connection) }

    private func entry(_ user: String, state: String = "") -> PresenceEntry {
        PresenceEntry(user: user, since: WallTime(milliseconds: 7), state: Array(state.utf8))
    }

    /// Two nodes that consider each other alive.
    private func bench() -> LaneBench {
        var bench = LaneBench()
        let (left, right) = (bench.left.id, bench.right.id)
        bench.left.act { $0.reachable(right, true, in: &$1) }
        bench.right.act { $0.reachable(left, true, in: &$1) }
        bench.runUntilIdle()
        return bench
    }

    private func announce(_ changes: [PresenceChange], at now: MonotonicTime = .zero, on end: inout LaneEnd) {
        end.act(at: now) { $0.announced(changes, in: &$1) }
    }

    private func names(_ end: LaneEnd) -> [String] {
        end.replication.members(of: topic).map { "\($0.connection)=\($0.entry.user)" }.sorted()
    }

    private func told(_ end: inout LaneEnd) -> [String] {
        defer { end.shifts = [] }
        return end.shifts.map { "\($0.what) \($0.key.connection) \($0.count)" }
    }

    @Test("tells both nodes who joins, changes and leaves, with the number of members")
    func changes() {
        var bench = bench()
        announce([.set(key("a"), entry("ann")), .set(key("b"), entry("bob"))], on: &bench.left)
        announce([.set(key("c"), entry("cid"))], on: &bench.right)
        bench.runUntilIdle()
        #expect(told(&bench.left) == ["joined a 1", "joined b 2", "joined c 3"])
        #expect(told(&bench.right) == ["joined c 1", "joined a 2", "joined b 3"])
        announce([.set(key("a"), entry("ann", state: "1")), .remove(key("b")), .remove(key("b"))], on: &bench.left)
        announce([.set(key("c"), entry("cid"))], on: &bench.right)
        bench.runUntilIdle()
        #expect(told(&bench.left) == ["updated a 3", "left b 2"])
        #expect(told(&bench.right) == ["updated a 3", "left b 2"])
        #expect(names(bench.left) == ["a=ann", "c=cid"] && names(bench.right) == names(bench.left))
    }

    @Test("is dropped when a node is declared dead, and sent in full if the node turns out to be alive")
    func verdict() {
        var bench = bench()
        announce((0..<1_000).map { .set(key("a\($0)"), entry("ann")) }, on: &bench.left)
        bench.runUntilIdle()
        bench.right.shifts = []
        let left = bench.left.id
        bench.right.act { $0.reachable(left, false, in: &$1) }
        #expect(names(bench.right).isEmpty)
        #expect(bench.right.shifts.count == 1_000 && bench.right.shifts.last?.count == 0)
        // Announcements from a node that is considered dead are ignored. Otherwise nothing would ever remove them,
        // because a death is reported only once.
        announce([.set(key("late"), entry("late"))], on: &bench.left)
        bench.runUntilIdle()
        #expect(names(bench.right).isEmpty)
        bench.right.act { $0.reachable(left, true, in: &$1) }
        for round in 1...8 {
            let now = MonotonicTime.zero + .milliseconds(300 * round)
            bench.left.advance(to: now)
            bench.right.advance(to: now)
            bench.runUntilIdle(at: now)
        }
        #expect(names(bench.right) == names(bench.left) && names(bench.right).count == 1_001)
    }

    @Test("from a node's new process replaces that of its previous process")
    func reboot() {
        var bench = bench()
        announce([.set(key("a"), entry("ann"))], on: &bench.left)
        bench.runUntilIdle()
        bench.right.shifts = []
        let left = bench.left.id
        bench.right.act { $0.opened(left, boot: Boot(high: 9, low: 9), in: &$1) }
        #expect(told(&bench.right) == ["left a 0"] && names(bench.right).isEmpty)
    }

    @Test("is sent in full if a peer has missed more changes than are kept")
    func many() {
        var bench = bench()
        announce([.set(key("first"), entry("ann"))], on: &bench.left)
        bench.runUntilIdle()
        let right = bench.right.id
        bench.left.act { $0.reachable(right, false, in: &$1) }
        for round in 0..<40_000 {
            announce([round % 2 == 0 ? .set(key("x"), entry("\(round)")) : .remove(key("x"))], on: &bench.left)
        }
        announce([.set(key("last"), entry("bob"))], on: &bench.left)
        bench.left.act { $0.reachable(right, true, in: &$1) }
        bench.left.advance(to: .zero + .milliseconds(300))
        bench.runUntilIdle(at: .zero + .milliseconds(300))
        #expect(names(bench.right) == ["first=ann", "last=bob"])
    }
}
