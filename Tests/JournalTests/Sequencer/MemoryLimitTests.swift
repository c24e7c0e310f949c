import Journal
import Model
import Testing

@Suite("A sequencer with little memory")
struct MemoryLimitTests {
    private let wall = WallTime(milliseconds: 1_000_000)
    private var sequencer: Sequencer
    private var batch: [Sequenced] = []

    init() { sequencer = Self.sequencer(node: 1) }

    private static func sequencer(node: UInt64) -> Sequencer {
        let origin = Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: 10))
        var settings = SequencerSettings()
        // Room for 100 names that are not purged, and an allowance of 2 deletions a day.
        settings.deletedNameBytes = 40_000
        return Sequencer(start: SequencerStart(origin: origin), settings: settings)
    }

    @discardableResult
    private mutating func create(_ name: String, owner: String, after delay: Duration = .zero) throws
        -> SequencerRefusal?
    {
        let result = sequencer.create(
            try TopicName(name), kind: .stream, durability: .disk, owner: owner, groups: [],
            settings: TopicSettings(), at: wall + delay, into: &batch)
        if case .failure(let refusal) = result { return refusal }
        return nil
    }

    @discardableResult
    private mutating func publish(to name: String, id: String? = nil) throws -> SequencerRefusal? {
        let draft = Draft(
            topic: try TopicName(name), event: "", key: nil, publisher: "eve", source: "s", messageID: id,
            timeToLive: nil, payload: [49])
        if case .failure(let refusal) = sequencer.publish(draft, at: wall, into: &batch) { return refusal }
        return nil
    }

    @Test("stops the large owners first when the index is full, and everybody when the reserve is used up")
    func owners() {
        #expect(IndexShortage(usage: ["eve": 1_000, "ada": 49], limit: 1_000) == .owners(["eve"]))
        #expect(IndexShortage(usage: ["eve": 9_000, "ada": 49], limit: 1_000) == .owners(["eve"]))
        #expect(IndexShortage(usage: ["eve": 1_000, "ada": 50], limit: 1_000) == .owners(["eve", "ada"]))
        let crowd = Dictionary(uniqueKeysWithValues: (1...38).map { ("user\($0)", 40) })
        #expect(IndexShortage(usage: crowd, limit: 1_000) == .everybody)
    }

    @Test("stops everybody during a node's shortage only if many owners have grown")
    func growth() {
        #expect(IndexShortage(growth: ["eve": 9_000, "ada": 49], limit: 1_000) == .owners(["eve"]))
        let crowd = Dictionary(uniqueKeysWithValues: (1...14).map { ("user\($0)", 40) })
        #expect(IndexShortage(growth: crowd, limit: 1_000) == .everybody)
    }

    @Test("does not stop small owners because of other owners' tables")
    func tables() {
        let usage = ["eve": 1_500, "bob": 900, "ada": 49]
        #expect(IndexShortage(usage: usage, tableBytes: 1_400, limit: 1_000) == .owners(["eve", "bob"]))
    }

    @Test("stops everybody only after a user has filled the topics of hundreds of owners")
    func manyOwners() {
        let limit = 1_000_000
        var usage = ["eve": limit]
        var victim = 0
        while victim < 1_000, case .owners(let blocked) = IndexShortage(usage: usage, limit: limit) {
            if blocked.contains("\(victim)") { victim += 1 }
            usage["\(victim)", default: 0] += 100
        }
        let total: Int = usage.values.reduce(0, +)
        #expect(victim > 200)
        #expect(total == 1_500_000)
    }

    @Test("refuses new messages while the index is full, except duplicates and those of the node itself")
    mutating func fullIndex() throws {
        for (name, owner) in [("large", "eve"), ("small", "ada"), ("$groups", "eve")] { try create(name, owner: owner) }
        try publish(to: "large", id: "1")
        sequencer.indexShortage = .owners(["eve"])
        let refusals = [
            try publish(to: "large", id: "2"), try publish(to: "large", id: "1"), try publish(to: "small"),
            try publish(to: "$groups"),
        ]
        #expect(refusals == [.indexFull, nil, nil, nil])
    }

    @Test("refuses dead letters while the index is full, but accepts those of peers")
    mutating func deadLetters() throws {
        try create("$dead/large", owner: "eve")
        try publish(to: "$dead/large")
        sequencer.indexShortage = .owners(["eve"])
        let refusal = try publish(to: "$dead/large")
        var (peer, received) = (Self.sequencer(node: 2), [Sequenced]())
        peer.indexShortage = .everybody
        let admissions = batch.map { peer.admit($0.record, at: wall, into: &received) }
        #expect(refusal == .indexFull && admissions == [.taken, .taken])
    }

    @Test("accepts the messages of peers while the index is full")
    mutating func replication() throws {
        try create("large", owner: "eve")
        try publish(to: "large")
        var (peer, received) = (Self.sequencer(node: 2), [Sequenced]())
        peer.indexShortage = .everybody
        let admissions = batch.map { peer.admit($0.record, at: wall, into: &received) }
        #expect(admissions == [.taken, .taken])
    }

    private mutating func delete(_ name: String) throws {
        _ = try sequencer.destroy(try TopicName(name), at: wall, into: &batch).get()
    }

    @Test("makes an owner who has deleted many topics wait for new names, on every node", arguments: [false, true])
    mutating func deletedNames(isOnPeer: Bool) throws {
        for number in 1...110 { try create("t\(number)", owner: "eve") }
        for number in 1...110 { try delete("t\(number)") }
        if isOnPeer {
            sequencer = Self.sequencer(node: 2)
            for record in batch.map(\.record) { _ = sequencer.admit(record, at: wall, into: &batch) }
        }
        let day = Duration.seconds(86_400)
        let refusals = [
            try create("new", owner: "eve"), try create("t1", owner: "eve"), try create("other", owner: "ada"),
            try create("new", owner: "eve", after: day * 3), try create("new", owner: "eve", after: day * 5),
        ]
        #expect(refusals == [.tooManyDeletions, nil, nil, .tooManyDeletions, nil])
    }

    @Test("does not count the deletions of a name that is reused")
    mutating func reusedName() throws {
        for name in (1...100).map({ "t\($0)" }) + Array(repeating: "same", count: 10) {
            try create(name, owner: "eve")
            try delete(name)
        }
        let refusal = try create("new", owner: "eve")
        #expect(refusal == nil)
    }
}
