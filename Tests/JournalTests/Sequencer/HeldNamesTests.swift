import Journal
import Model
import Testing

@Suite("The name of a deleted topic")
final class HeldNamesTests {
    private var names = HeldNames(duration: .seconds(60))

    private func time(_ second: Int64) -> WallTime { WallTime(milliseconds: 1_000 * second + 1) }

    private func definition(
        _ name: String, _ owner: String, _ permission: PermissionMask, kind: TopicDefinition.Kind = .stream,
        groups: [String] = []
    ) throws -> TopicDefinition {
        TopicDefinition(
            name: try TopicName(name), generation: 1, kind: kind, durability: .disk, owner: owner, groups: groups,
            created: HybridTime(milliseconds: 1), creator: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)),
            settings: TopicSettings(retention: .unlimited, permission: permission))
    }

    private func delete(
        _ name: String = "vault", of owner: String = "ann", _ permission: PermissionMask = .ownerOnly,
        at second: Int64 = 0, arrivingAt arrival: Int64? = nil
    ) throws {
        let topic = try definition(name, owner, permission)
        let deletion = TopicTransition(name: topic.name, before: topic, after: nil, heads: Cursor())
        names.apply(deletion, madeAt: time(second), now: time(arrival ?? second))
    }

    private func isFree(_ name: String = "vault", at second: Int64 = 1) throws -> Bool {
        names.allows(try definition(name, "bob", .standard), chosenBy: .owner, at: time(second))
    }

    @Test("is free at once if the topic was public or anonymous")
    func unprotected() throws {
        try delete("news", .standard)
        try delete("vault", of: "")
        let results: [Bool] = [try isFree("news"), try isFree("vault")]
        #expect(results == [true, true])
    }

    @Test("is held from the time of the deletion, unless that lies in the future")
    func expiry() throws {
        try delete("late", at: 0, arrivingAt: 30)
        try delete("early", at: 9_999, arrivingAt: 30)
        let results: [Bool] = [
            try isFree("late", at: 59), try isFree("late", at: 60), try isFree("early", at: 89),
            try isFree("early", at: 90),
        ]
        #expect(results == [false, true, false, true])
    }

    @Test("is held from the arrival of a deletion in a snapshot")
    func snapshot() throws {
        let topic = try definition("vault", "ann", .ownerOnly)
        let deletion = TopicTransition(name: topic.name, before: topic, after: nil)
        let stamp: Stamp = TopicEntry(name: topic.name, ended: 1).snapshotChanges[0].stamp
        names.apply(deletion, madeAt: stamp.time.wall, now: time(1_000))
        let results: [Bool] = [try isFree(at: 1_059), try isFree(at: 1_060)]
        #expect(results == [false, true])
    }

    @Test("goes to a topic with a default mask only if that has no new readers")
    func defaults() throws {
        let shared = PermissionMask(guest: [], owner: .all, group: .read)
        try delete("vault", shared)
        let successors: [TopicDefinition] = [
            try definition("vault", "ann", shared), try definition("vault", "ann", .ownerOnly, groups: ["staff"]),
            try definition("vault", "ann", shared, groups: ["staff"]), try definition("vault", "ann", .standard),
            try definition("vault", "ann", shared, kind: .table), try definition("vault", "bob", shared),
        ]
        let results: [Bool] = successors.map { names.allows($0, chosenBy: .nobody, at: time(1)) }
        #expect(results == [true, true, false, false, false, false])
    }

    @Test("stays held when an earlier hold of the same name expires")
    func secondDeletion() throws {
        try delete(at: 0)
        try delete(at: 30)
        try delete("other", at: 60)
        #expect(try isFree(at: 61) == false)
    }

    @Test("is held however many topics another user deletes")
    func flood() throws {
        try delete("before")
        for number in 0..<2 * HeldNames.limit { try delete("junk/\(number)", of: "eve") }
        try delete("after")
        let results: [Bool] = [try isFree("before"), try isFree("after"), try isFree("junk/\(HeldNames.limit)")]
        #expect(results == [false, false, true])
        try delete("again", of: "eve", at: 60)
        #expect(try isFree("again", at: 61) == false)
    }

    @Test("keeps holding the names of a busy owner after another user's flood")
    func floodBesideBusyOwner() throws {
        for number in 0..<2_000 { try delete("session/\(number)") }
        for _ in 0..<2 * HeldNames.limit { try delete("junk", of: "eve") }
        try delete("after")
        #expect(try isFree("after") == false)
    }
}
