import Broker
import Model
import Testing

@Suite("What a shard tells the queue of log reads")
struct ReadOwnerTests {
    private let bench = Bench.withConsumers()

    @Test("names the connection of a branch")
    func root() {
        let client = bench.open(0)
        let branch = bench.branch(1, of: client)
        #expect(bench.shard.root(of: branch) == client)
        #expect(bench.shard.root(of: client) == client)
    }

    @Test("gives up the read of a consumer that unsubscribes or closes", arguments: [false, true])
    func abandoned(closes: Bool) throws {
        bench.create("t")
        let client = bench.openConsumer(0, as: Principal(user: "eve", roles: ["user"]))
        bench.send(.consumer(.subscribe([.init(.init(filter("t")), guarantee: .unacknowledged)])), from: client)
        bench.replicateAll()
        bench.congest(client)
        for number in 0..<1_000 { bench.publish("t", "\(number)") }
        bench.deliver()
        bench.drain(client)
        let id = try #require(bench.reads.last).id
        #expect(bench.shard.isForConsumer(id))
        #expect(!bench.shard.isAbandoned(id))
        let command: ConsumerCommand =
            closes ? .close(expiry: nil, keepsWill: false) : .unsubscribe([.init(filter("t"))])
        bench.send(.consumer(command), from: client)
        #expect(bench.shard.isAbandoned(id))
    }
}
