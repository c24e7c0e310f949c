import Broker
import Model
import Testing

@Suite("A delayed publisher")
final class DelayedPublishersTests {
    private var publishers = DelayedPublishers()

    init() { wait(at: 1) }

    private func definition(
        _ name: String = "vault", of owner: String = "ann", _ permission: PermissionMask = .ownerOnly
    ) -> TopicDefinition {
        TopicDefinition(
            name: topic(name), generation: 1, kind: .stream, durability: .disk, owner: owner, groups: [],
            created: HybridTime(milliseconds: 1), creator: TestLedger.origin(1),
            settings: TopicSettings(retention: .unlimited, permission: permission))
    }

    private func wait(on connection: UInt32 = 0, at second: Int) {
        publishers.publishWaited(on: .connection(.number(connection)), at: .after(.seconds(second)))
    }

    private func delete(_ topic: TopicDefinition) { publishers.topicDeleted(topic, at: .after(.seconds(2))) }

    private func isRefused(by current: TopicDefinition? = nil, on connection: UInt32 = 0, at second: Int = 3) -> Bool {
        publishers.mustRefuse(
            topic("vault"), from: .connection(.number(connection)), current: current, wasDeleted: true,
            at: .after(.seconds(second)))
    }

    @Test("may follow a deleted private topic only to a private topic of the same owner")
    func successors() {
        delete(definition())
        let successors: [TopicDefinition?] = [nil, definition(of: "eve"), definition("vault", .standard), definition()]
        let refusals: [Bool] = successors.map { isRefused(by: $0) }
        #expect(refusals == [true, true, true, false])
    }

    @Test("may not follow a deleted topic to one that a group can read")
    func widerSuccessor() {
        delete(definition())
        #expect(isRefused(by: definition("vault", PermissionMask(guest: [], owner: .all, group: .read))))
    }

    @Test("may not follow a deleted table with private rows, whose readers are forgotten")
    func privateRows() {
        let table = definition("vault", .standard)
        publishers.topicDeleted(table, hasPrivateRows: true, at: .after(.seconds(2)))
        #expect(isRefused(by: table))
    }

    @Test("stays protected if another user creates and deletes the topic too")
    func secondDeletion() {
        for owner in ["ann", "eve", "eve"] { delete(definition(of: owner)) }
        #expect(isRefused(by: definition(of: "eve")))
    }

    @Test("may create a topic that was public, or was deleted before the delay")
    func harmlessDeletions() {
        delete(definition("vault", .standard))
        #expect(!isRefused())
        delete(definition())
        wait(on: 1, at: 3)
        #expect(!isRefused(on: 1))
        #expect(!isRefused(on: 2))
    }

    @Test("may create the topic again when the delay is over")
    func endOfDelay() {
        delete(definition())
        #expect(isRefused(at: 5))
        #expect(!isRefused(at: 6))
    }

    @Test("stays protected during a slow save, even if a publish waits briefly meanwhile")
    func slowSave() {
        publishers.saveStarted(by: .connection(.number(0)), at: .after(.seconds(1)))
        delete(definition())
        wait(at: 3)
        #expect(isRefused(at: 30))
        #expect(!isRefused(at: 31))
    }

    @Test("may create the topic again after a minute of constant waiting")
    func endlessDelay() {
        delete(definition())
        for second in 2...60 { wait(at: second) }
        #expect(isRefused(at: 60))
        for second in 61...70 { wait(at: second) }
        #expect(!isRefused(at: 70))
        #expect(!publishers.hasDeletions)
    }

    @Test("cannot create the topic again, however many other topics were deleted first")
    func overflow() {
        for number in 0..<DelayedPublishers.deletionLimit { delete(definition("junk/\(number)", of: "eve")) }
        #expect(!isRefused())
        delete(definition())
        #expect(isRefused())
        #expect(isRefused(by: definition(of: "eve")))
    }
}
