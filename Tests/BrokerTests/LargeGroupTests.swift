import Broker
import Model
import Testing

/// Compares a consumer group at its limit of 1,000 members with a small one. See ``WorkPerInputTests`` for the method.
@Suite("The work of one input in a full consumer group")
struct LargeGroupTests {
    enum Input: CaseIterable {
        case join, leave
        /// A message and its ack, while another topic waits for a busy member.
        case deliver
        /// A message, and an ack that makes room for it, while all members are busy.
        case deliverWhenBusy
    }

    @Test(
        "is the same as in a small group",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"),
        arguments: Input.allCases)
    func constant(input: Input) {
        guard let few = Team(size: 40).lowestCount(of: input), let many = Team(size: 999).lowestCount(of: input) else {
            return print("instructions are not counted: the system lets no process trace another")
        }
        #expect(many - few < 10_000, "a visit to each member takes more than 10 instructions")
    }
}

/// A group for `jobs/+` whose members all belong to different users, and take one message at a time.
private final class Team {
    private let bench = Bench.withConsumers()
    private let size: Int
    private var lastIndex: UInt32 = 0
    private var inFlight: [(member: ConnectionID, number: UInt16)] = []

    init(size: Int) {
        self.size = size
        bench.create("jobs/open")
        _ = bench.ledger.createTopic(
            TopicCreation(
                name: topic("jobs/alice"), kind: .stream, durability: .disk, owner: "alice", groups: [],
                settings: TopicSettings(permission: .ownerOnly)))
        bench.deliver()
        bench.onNotice = { [unowned self] member, notice in
            if case .consumer(.delivery(let delivery)) = notice { inFlight.append((member, delivery.number)) }
        }
        bench.onReply = { _, _, reply in #expect(!Words.of(reply).contains("refused")) }
        for number in 0..<size { join(open(number == 0 ? "alice" : "user\(number)")) }
    }

    /// The lowest number of instructions in several attempts, because a collection sometimes grows during one.
    func lowestCount(of input: LargeGroupTests.Input) -> Int? {
        if input == .deliver { publish("jobs/alice", count: 2) }
        if input == .deliverWhenBusy { publish("jobs/open", count: size) }
        let busyCount: Int = input == .deliver ? 1 : input == .deliverWhenBusy ? size : 0
        #expect(inFlight.count == busyCount)
        let counts: [Int?] = (0..<4).map { _ in count(input) }
        #expect(inFlight.count == busyCount)
        return counts.compactMap { $0 }.min()
    }

    private func count(_ input: LargeGroupTests.Input) -> Int? {
        switch input {
        case .join:
            let newcomer = open("newcomer")
            defer { leave(newcomer) }
            return bench.instructions { join(newcomer) }
        case .leave:
            let newcomer = open("newcomer")
            join(newcomer)
            return bench.instructions { leave(newcomer) }
        case .deliver, .deliverWhenBusy:
            return bench.instructions {
                publish("jobs/open", count: 1)
                guard let (member, number) = inFlight.popLast() else { return }
                bench.send(.consumer(.acknowledge(number)), from: member)
                runUntilIdle()
            }
        }
    }

    private func open(_ user: String) -> ConnectionID {
        lastIndex += 1
        let client = bench.open(lastIndex, Principal(user: user, roles: ["user"]))
        bench.send(.consumer(.open(ConsumerOptions(name: "c", resumes: false, expiry: .zero, window: 1))), from: client)
        runUntilIdle()
        return client
    }

    private func join(_ client: ConnectionID) {
        let id = ConsumerSubscription.ID(filter("jobs/+"), group: "g")
        bench.send(.consumer(.subscribe([.init(id, guarantee: .atLeastOnce)])), from: client)
        runUntilIdle()
    }

    private func leave(_ client: ConnectionID) {
        bench.close(client)
        runUntilIdle()
    }

    private func publish(_ name: String, count: Int) {
        for _ in 0..<count {
            bench.publish(name, "1")
            bench.deliver()
        }
        runUntilIdle()
    }

    private func runUntilIdle() {
        for _ in 0..<3 {
            _ = bench.announced()
            bench.replicateAll()
        }
    }
}
