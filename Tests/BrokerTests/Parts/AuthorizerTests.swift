import Broker
import Model
import Testing

@Suite("The authorizer") struct AuthorizerTests {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let notes = topic("notes")

    init() throws {
        let ledger = TestLedger()
        context = ShardContext(access: .standard, ledger: ledger)
        authorizer = Authorizer(context: context)
        let creation = TopicCreation(
            name: notes, kind: .stream, durability: .disk, owner: "alice", groups: [],
            settings: TopicSettings(permission: .ownerOnly))
        let definition = try ledger.createTopic(creation).get().definition
        _ = context.topics.insert(definition, heads: Cursor())
    }

    @Test("lets only the owner read a private topic") func privateTopic() {
        let (alice, bob) = (context.open(1, user: "alice"), context.open(2, user: "bob"))
        #expect(authorizer.readRefusal(alice, notes, generation: nil) == nil)
        #expect(authorizer.readRefusal(bob, notes, generation: nil) != nil)
    }

    @Test("treats another generation of a topic as unknown") func generation() {
        let alice = context.open(1, user: "alice")
        #expect(authorizer.readRefusal(alice, notes, generation: 1) == nil)
        #expect(authorizer.readRefusal(alice, notes, generation: 2) == .topicUnknown(notes))
    }

    @Test("withholds the result of a read if the session has lost its permission since") func lateResult() {
        let alice = context.open(1, user: "alice")
        var turn = Turn(after: .zero)
        func result() -> Int? { try? authorizer.permitted(.success(7), of: notes, generation: 1, alice, &turn).get() }
        #expect(result() == 7)
        context.setAccess(AccessPolicy(roles: [:]))
        #expect(result() == nil)
    }
}
