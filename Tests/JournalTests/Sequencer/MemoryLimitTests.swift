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
    private mutating func publish(
        to name: String, id: String? = nil, by user: String = "eve", after delay: Duration = .zero
    ) throws -> SequencerRefusal? {
        let draft = Draft(
            topic: try TopicName(name), event: "", key: nil, publisher: user, source: "s", messageID: id,
            timeToLive: nil, payload: [49])
        if case .failure(let refusal) = sequencer.publish(draft, at: wall + delay, into: &batch) { return refusal }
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
        sequencer.indexShares.shortage = .owners(["eve"])
        let refusals = [
            try publish(to: "large", id: "2"), try publish(to: "large", id: "1"), try publish(to: "small"),
            try publish(to: "$groups"),
        ]
        #expect(refusals == [.indexFull, nil, nil, nil])
    }

    /// Fills an index with a limit of 1 MB, with `ada` as the only large owner. By default, a share is 7,812 bytes.
    private mutating func fillIndex(streamBytes: Int = 1_125_000, isShortOfMemory: Bool = false) throws {
        for (name, owner) in [("large", "ada"), ("small", "bob"), ("own", "eve"), ("app", "$pusher")] {
            try create(name, owner: owner)
            try publish(to: name, id: name)
            try publish(to: name)
        }
        sequencer.indexShares.shortage = .owners(["ada"])
        sequencer.indexShares.reserve = IndexReserve(
            streamBytes: streamBytes, limit: 1_000_000, isShortOfMemory: isShortOfMemory)
    }

    /// Returns how many of 2,000 messages are accepted.
    private mutating func flood(_ name: String, by user: String = "eve", after delay: Duration = .zero) throws -> Int {
        try (1...2_000).count { _ in try publish(to: name, by: user, after: delay) == nil }
    }

    @Test("refuses only the user who floods another owner's topic in a full index", arguments: ["large", "small"])
    mutating func floodedOwner(topic: String) throws {
        try fillIndex()
        #expect(try flood(topic) == 489)
        let refusals = [
            try publish(to: "large"), try publish(to: "small"), try publish(to: "large", id: "large"),
            try publish(to: "large", by: "ada"), try publish(to: "large", by: "bob"),
        ]
        #expect(refusals == [.indexShareUsedUp, .indexShareUsedUp, nil, nil, nil])
        #expect(try [flood("own"), flood("app")] == [2_000, 2_000])
        #expect(try flood(topic, after: .seconds(43_200)) == 244)
    }

    @Test("does not limit the topics of small owners while more than half of the reserve is left")
    mutating func smallOwners() throws {
        try fillIndex(streamBytes: 1_124_999)
        #expect(try flood("small") == 2_000)
    }

    @Test("gives a large owner a share that shrinks with the reserve", arguments: [(1_000_000, 977), (1_249_999, 245)])
    mutating func shrinkingShare(streamBytes: Int, accepted: Int) throws {
        try fillIndex(streamBytes: streamBytes)
        #expect(try flood("large", by: "ada") == accepted)
    }

    @Test("blocks large owners if the reserve is used up or a node is short of memory", arguments: [false, true])
    mutating func noReserve(isShortOfMemory: Bool) throws {
        try fillIndex(streamBytes: isShortOfMemory ? 1_125_000 : 1_250_000, isShortOfMemory: isShortOfMemory)
        #expect(try publish(to: "large", by: "ada") == .indexFull)
        #expect(try flood("small") == (isShortOfMemory ? 489 : 245))
    }

    @Test("counts the index of a topic towards the share of its first publisher")
    mutating func firstMessages() throws {
        try fillIndex()
        for number in 1...20 { try create("t\(number)", owner: "bob") }
        #expect(try (1...20).count { try publish(to: "t\($0)") == nil } == 8)
    }

    @Test("counts a message once if its memory is reserved in advance, and does not refuse it afterwards")
    mutating func admittedMessages() throws {
        func draft(id: String?) throws -> Draft {
            Draft(
                topic: try TopicName("large"), event: "", key: nil, publisher: "eve", source: "s", messageID: id,
                timeToLive: nil, payload: [49])
        }
        try fillIndex()
        let (new, duplicate) = (try draft(id: nil), try draft(id: "large"))
        #expect(sequencer.reserveMemory(for: new, at: wall) == nil)
        _ = try sequencer.publish(new.with(isAdmitted: true), at: wall, into: &batch).get()
        let admitted = (1...2_000).count { _ in sequencer.reserveMemory(for: new, at: wall) == nil }
        #expect(admitted == 488)
        for _ in 0..<admitted { _ = try sequencer.publish(new.with(isAdmitted: true), at: wall, into: &batch).get() }
        #expect(sequencer.reserveMemory(for: duplicate, at: wall) == nil)
    }

    @Test("stores retries of a peer's messages with a second share, even if their owner is blocked")
    mutating func retries() throws {
        try create("large", owner: "ada")
        let drafts = try (1...100).map {
            Draft(
                topic: try TopicName("large"), event: "", key: nil, publisher: "eve", source: "s", messageID: "\($0)",
                timeToLive: nil, payload: [49], needsOwnRecord: true)
        }
        for draft in drafts { _ = try sequencer.publish(draft, at: wall, into: &batch).get() }
        let records = batch.map(\.record)
        sequencer = Self.sequencer(node: 2)
        for record in records { _ = sequencer.admit(record, at: wall, into: &batch) }
        sequencer.indexShares.shortage = .everybody
        sequencer.indexShares.reserve = IndexReserve(streamBytes: 1_500_000, limit: 1_000_000)
        let accepted = drafts.count { (try? sequencer.publish($0, at: wall, into: &batch).get()) != nil }
        // Two shares of 3,906 bytes pay for two first messages of 1,024 bytes, and for copies of 320 bytes.
        #expect(accepted == 21)
    }

    @Test("refuses dead letters while the index is full, but accepts those of peers")
    mutating func deadLetters() throws {
        try create("$dead/large", owner: "eve")
        try publish(to: "$dead/large")
        sequencer.indexShares.shortage = .owners(["eve"])
        let refusal = try publish(to: "$dead/large")
        var (peer, received) = (Self.sequencer(node: 2), [Sequenced]())
        peer.indexShares.shortage = .everybody
        let admissions = batch.map { peer.admit($0.record, at: wall, into: &received) }
        #expect(refusal == .indexFull && admissions == [.taken, .taken])
    }

    @Test("accepts the messages of peers while the index is full")
    mutating func replication() throws {
        try create("large", owner: "eve")
        try publish(to: "large")
        var (peer, received) = (Self.sequencer(node: 2), [Sequenced]())
        peer.indexShares.shortage = .everybody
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
