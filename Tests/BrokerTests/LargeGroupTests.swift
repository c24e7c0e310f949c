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
        /// The deletion of a topic, while almost all members are busy and each has a topic waiting.
        case deleteTopic
    }

    private static let allowedGrowth = 10_000

    @Test(
        "is the same as in a small group",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"),
        arguments: Input.allCases)
    func constant(input: Input) {
        let (few, many) = (Team(size: 40, for: input), Team(size: 999, for: input))
        // The baseline is the lowest of several counts, because a high one would hide growth.
        guard let baseline = (0..<4).compactMap({ _ in few.count() }).min() else {
            return print("instructions are not counted: the system lets no process trace another")
        }
        // A collection sometimes grows during an attempt, so there are several.
        var growth = Int.max
        for _ in 0..<4 where growth >= Self.allowedGrowth { growth = (many.count() ?? .max) - baseline }
        #expect(growth < Self.allowedGrowth, "a visit to each member takes more than 10 instructions")
    }
}

/// A group for `jobs/+` whose members all belong to different users, and take one message at a time.
private final class Team {
    private let bench = Bench.withConsumers()
    private let input: LargeGroupTests.Input
    private var lastIndex: UInt32 = 0
    private var inFlight: [(member: ConnectionID, number: UInt16)] = []

    init(size: Int, for input: LargeGroupTests.Input) {
        self.input = input
        bench.create("jobs/open")
        bench.onNotice = { [unowned self] member, notice in
            if case .consumer(.delivery(let delivery)) = notice { inFlight.append((member, delivery.number)) }
        }
        bench.onReply = { _, _, reply in #expect(!Words.of(reply).contains("refused")) }
        for number in 0..<size { join(open("user\(number)")) }
        let busyCount: Int =
            switch input {
            case .join, .leave: 0
            case .deliver: 1
            case .deliverWhenBusy: size
            case .deleteTopic: size - 1
            }
        if input == .deliverWhenBusy {
            publish("jobs/open", count: size)
        } else {
            for number in 0..<busyCount { overload("user\(number)") }
        }
        #expect(inFlight.count == busyCount)
    }

    /// Publishes two messages that only this user may take, so that the second one waits.
    private func overload(_ user: String) {
        _ = bench.ledger.createTopic(
            TopicCreation(
                name: topic("jobs/\(user)"), kind: .stream, durability: .disk, owner: user, groups: [],
                settings: TopicSettings(permission: .ownerOnly)))
        bench.deliver()
        publish("jobs/\(user)", count: 2)
    }

    /// Takes the input once, and returns the number of instructions.
    func count() -> Int? {
        let busyCount: Int = inFlight.count
        defer { #expect(inFlight.count == busyCount) }
        switch input {
        case .deleteTopic:
            bench.create("jobs/brief")
            runUntilIdle()
            _ = bench.ledger.destroyTopic(topic("jobs/brief"), authorizedBy: nil)
            return bench.instructions { bench.deliver() }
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
