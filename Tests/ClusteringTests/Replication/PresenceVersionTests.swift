import Clustering
import Journal
import Model
import Testing

@Suite("Presence that overtakes a change to its topic")
struct PresenceVersionTests {
    private let room: TopicName
    /// A third node, which changes the topic. The test decides when the other two nodes learn of that.
    private let third = BenchLedger(node: 3)

    init() throws { room = try TopicName("room") }

    /// Two nodes that consider each other alive, and know the topic.
    private func bench(rightVersions: WireVersions = .spoken, knowsTopic: Bool = true) -> LaneBench {
        var bench = LaneBench(rightVersions: rightVersions)
        let (left, right) = (bench.left.id, bench.right.id)
        bench.left.act { $0.reachable(right, true, in: &$1) }
        bench.right.act { $0.reachable(left, true, in: &$1) }
        create(on: third)
        catchUp(&bench.left)
        if knowsTopic { catchUp(&bench.right) }
        bench.runUntilIdle()
        return bench
    }

    private func create(on ledger: BenchLedger, at milliseconds: Int64 = 1_000) {
        _ = ledger.sequencer.create(
            room, kind: .stream, durability: .disk, owner: "ann", groups: [], settings: TopicSettings(),
            at: WallTime(milliseconds: milliseconds), into: &ledger.batch)
    }

    private func change(to mask: PermissionMask) {
        _ = third.sequencer.change(room, retention: nil, permission: mask, at: third.wall, into: &third.batch)
    }

    private func replaceTopic() {
        _ = third.sequencer.destroy(room, at: third.wall, into: &third.batch)
        create(on: third)
    }

    /// Gives a node all records of the third node.
    private func catchUp(_ end: inout LaneEnd) {
        end.act { _, turn in _ = turn.ledger.admit(third.batch.map(\.record)) }
    }

    private func set(
        _ state: String, _ kind: PresenceScope.Kind = .member, in name: TopicName? = nil, generation: UInt32? = 1
    ) -> PresenceChange {
        let entry = PresenceEntry(
            user: "ann", since: WallTime(milliseconds: 7), state: Array(state.utf8), generation: generation)
        return .set(PresenceKey(kind, in: name ?? room, connection: "a"), entry)
    }

    /// Announces changes on the left node, and delivers them.
    private func announce(_ changes: PresenceChange..., on bench: inout LaneBench) {
        bench.left.act { $0.announced(changes, in: &$1) }
        bench.runUntilIdle()
    }

    private func told(_ end: inout LaneEnd) -> [String] {
        defer { end.shifts = [] }
        return end.shifts.map { "\($0.what) \(String(decoding: $0.entry.state, as: UTF8.self))" }
    }

    // The standard mask changes nothing, so the topic has no transition.
    @Test(
        "waits for the change, while the former state stays visible",
        arguments: [PresenceScope.Kind.member, .typing], [PermissionMask.ownerOnly, .standard])
    func waits(kind: PresenceScope.Kind, mask: PermissionMask) {
        var bench = bench()
        announce(set("public", kind), on: &bench)
        change(to: mask)
        catchUp(&bench.left)
        announce(set("first", kind), set("second", kind), on: &bench)
        #expect(told(&bench.right) == ["joined public"])
        #expect(bench.right.replication.members(of: room).allSatisfy { $0.entry.state == Array("public".utf8) })
        catchUp(&bench.right)
        #expect(told(&bench.right) == ["updated second"])
    }

    @Test("waits in a dead-letter topic for the change to the source")
    func deadLetters() {
        var bench = bench()
        change(to: .ownerOnly)
        catchUp(&bench.left)
        announce(set("secret", in: room.deadLetters, generation: nil), on: &bench)
        #expect(told(&bench.right) == [])
        catchUp(&bench.right)
        #expect(told(&bench.right) == ["joined secret"])
    }

    @Test("is never shown if the member leaves first")
    func leaves() {
        var bench = bench(knowsTopic: false)
        announce(set("secret"), on: &bench)
        announce(.remove(set("").key), on: &bench)
        catchUp(&bench.right)
        #expect(told(&bench.right) == [])
    }

    @Test("does not wait if the receiver is ahead of the sender")
    func receiverIsAhead() {
        var bench = bench()
        change(to: .ownerOnly)
        catchUp(&bench.right)
        announce(set("old"), on: &bench)
        #expect(told(&bench.right) == ["joined old"])
    }

    @Test("is hidden from a topic that will lose the race to create the name")
    func rivalCreation() {
        var bench = bench(knowsTopic: false)
        bench.right.act { [ledger = bench.right.ledger] _, _ in create(on: ledger, at: 2_000) }
        announce(set("secret"), on: &bench)
        #expect(told(&bench.right) == [])
        catchUp(&bench.right)
        #expect(told(&bench.right) == ["joined secret"])
    }

    @Test("is hidden from the previous topic with the same name")
    func nextGeneration() {
        var bench = bench()
        replaceTopic()
        catchUp(&bench.left)
        announce(set("secret", generation: 2), on: &bench)
        #expect(told(&bench.right) == [])
        catchUp(&bench.right)
        #expect(told(&bench.right) == ["joined secret"])
    }

    @Test("appears if the receiver learns of the deletion from a snapshot without the topic's name")
    func purgedName() {
        var bench = bench(knowsTopic: false)
        _ = third.sequencer.destroy(room, at: third.wall, into: &third.batch)
        catchUp(&bench.left)
        announce(set("waiting", generation: nil), on: &bench)
        #expect(told(&bench.right) == [])
        let deletion = Record(
            origin: Stamp.snapshotDeletion.origin, slot: .system, position: 0, time: .zero, seen: 0,
            body: .purge(.forgotten(TopicFingerprint(room), generation: 1)))
        bench.right.act { _, turn in _ = turn.ledger.admit([deletion]) }
        #expect(told(&bench.right) == ["joined waiting"])
    }

    @Test("ends with its topic, although its node has missed the deletion")
    func previousGeneration() {
        var bench = bench()
        announce(set("old"), on: &bench)
        replaceTopic()
        catchUp(&bench.right)
        announce(set("later"), on: &bench)
        #expect(told(&bench.right) == ["joined old", "left old"])
        #expect(bench.right.replication.memberCount(of: room) == 0)
        catchUp(&bench.left)
        announce(set("from a slow loop"), on: &bench)
        #expect(told(&bench.left) == ["joined old", "updated later", "left later"])
    }

    @Test("causes no event when a waiting member becomes a member of the new topic")
    func waitingMember() {
        var bench = bench()
        announce(set("here", generation: nil), on: &bench)
        announce(set("here"), on: &bench)
        #expect(told(&bench.left) == ["joined here"] && told(&bench.right) == ["joined here"])
        #expect(bench.right.replication.members(of: room).map(\.entry.generation) == [1])
    }

    @Test("reaches an older node without its generation")
    func olderNode() {
        var bench = bench(rightVersions: WireVersions(2...10))
        announce(set("first"), on: &bench)
        announce(set("second"), on: &bench)
        #expect(told(&bench.right) == ["joined first", "updated second"])
        #expect(bench.right.replication.members(of: room).map(\.entry.generation) == [nil])
    }
}
