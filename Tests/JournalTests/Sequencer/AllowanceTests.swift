import Journal
import Model
import Testing

@Suite("A sequencer whose peer is short of memory")
struct AllowanceTests {
    private let wall = WallTime(milliseconds: 1_000_000)
    private var sequencer: Sequencer
    private var batch: [Sequenced] = []
    private var nextName = 0

    init() throws {
        var settings = SequencerSettings()
        // Room for 10 topics or 20 rows.
        (settings.allowanceBytes, settings.capacity) = (20 << 10, 100)
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 10))
        sequencer = Sequencer(start: SequencerStart(origin: origin), settings: settings)
        _ = try create("table", kind: .table, owner: "eve")
        sequencer.isPeerShortOfMemory = true
    }

    private mutating func create(_ name: String, kind: TopicDefinition.Kind = .stream, owner: String) throws
        -> SequencerRefusal?
    {
        let result = sequencer.create(
            try TopicName(name), kind: kind, durability: .disk, owner: owner, groups: [], settings: TopicSettings(),
            at: wall, into: &batch)
        if case .failure(let refusal) = result { return refusal }
        return nil
    }

    private mutating func write(key: String, to table: String = "table", by user: String, id: String? = nil) throws
        -> SequencerRefusal?
    {
        let draft = Draft(
            topic: try TopicName(table), event: "", key: key, publisher: user, source: "s", messageID: id,
            timeToLive: nil, payload: [49], row: RowDraft(readers: .kept, rights: .all, writer: nil))
        if case .failure(let refusal) = sequencer.publish(draft, at: wall, into: &batch) { return refusal }
        return nil
    }

    /// Writes a row as Eve. With nil, the write keeps the row's readers.
    private mutating func write(key: String = "k", readers: [String]?, payload: String = "1") throws
        -> SequencerRefusal?
    {
        let wish: RowDraft.Readers = readers.map { .changed(RowReaders(users: $0, groups: [])) } ?? .kept
        let draft = Draft(
            topic: try TopicName("table"), event: "", key: key, publisher: "eve", source: "s", messageID: nil,
            timeToLive: nil, payload: Array(payload.utf8), row: RowDraft(readers: wish, rights: .all, writer: nil))
        if case .failure(let refusal) = sequencer.publish(draft, at: wall, into: &batch) { return refusal }
        return nil
    }

    /// Tries to create 100 topics, and returns how many were accepted.
    private mutating func createTopics(of owner: String) throws -> Int {
        nextName += 100
        return try (nextName..<nextName + 100).count { try create("t\($0)", owner: owner) == nil }
    }

    @Test("gives each user an allowance, and four allowances to all users together")
    mutating func topics() throws {
        let counts = try ["a", "a", "b", "c", "d", "e"].map { try createTopics(of: $0) }
        #expect(counts == [10, 0, 10, 10, 10, 0])
        let refusals = [try create("new", owner: "a"), try create("$groups", owner: "a")]
        #expect(refusals == [.allowanceUsedUp, nil])
    }

    @Test("refuses new topics, rows and readers of a suspended user, but not updates and deletions")
    mutating func suspension() throws {
        for key in ["k", "deleted"] { _ = try write(key: key, readers: ["ada", "bob"]) }
        sequencer.setShortageSeverity(.medium)
        let refused = [try create("new", owner: "eve"), try write(key: "new", by: "eve"), try write(readers: ["ada"])]
        #expect(refused == [.userSuspended, .userSuspended, .userSuspended])
        let accepted = [
            try write(readers: ["ada", "bob"]), try write(key: "deleted", readers: nil, payload: "null"),
            try write(key: "new", by: "ada"),
        ]
        #expect(accepted == [nil, nil, nil])
        sequencer.isPeerShortOfMemory = false
        let afterShortage = try write(readers: ["ada"])
        #expect(afterShortage == nil)
    }

    @Test("does not suspend a user who only updates rows")
    mutating func updates() throws {
        for _ in 0..<100 { _ = try write(readers: ["ada"]) }
        sequencer.setShortageSeverity(.medium)
        let suspended = sequencer.drainSuspendedUsers()
        #expect(suspended.isEmpty)
    }

    @Test("does not make a row public after a suspension has refused its readers")
    mutating func suspendedReaders() throws {
        for key in ["a", "b"] { _ = try write(key: key, by: "eve") }
        sequencer.setShortageSeverity(.medium)
        let first = try write(readers: ["ada"])
        sequencer.setShortageSeverity(.low)
        let second = try write(readers: nil)
        #expect(first == .userSuspended && second == .readersWereRefused)
    }

    @Test("limits its clients in its own shortage too, even while it still finds connections to close")
    mutating func ownShortage() throws {
        (sequencer.isPeerShortOfMemory, sequencer.isShortOfMemory) = (false, true)
        var counts = [try createTopics(of: "eve")]
        sequencer.isShortOfMemory = false
        counts.append(try createTopics(of: "eve"))
        #expect(counts == [10, 100])
    }

    @Test("divides the allowance among the members of the cluster")
    mutating func members() throws {
        let origin = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 20))
        var (peer, records) = (Sequencer(start: SequencerStart(origin: origin)), [Sequenced]())
        peer.introduce(name: "peer", at: wall, into: &records)
        sequencer.introduce(name: "own", at: wall, into: &batch)
        _ = sequencer.admit(records[0].record, at: wall, into: &batch)
        let count = try createTopics(of: "eve")
        #expect(count == 5)
    }

    @Test("counts new rows, and keeps accepting changes to existing ones")
    mutating func rows() throws {
        let count = try (0..<100).count { try write(key: "\($0)", by: "eve") == nil }
        #expect(count == 20)
        let refusals = [
            try write(key: "new", by: "eve"), try write(key: "0", by: "eve"), try write(key: "new", by: "ada"),
        ]
        #expect(refusals == [.allowanceUsedUp, nil, nil])
    }

    @Test("counts writes that add readers, and always lets a user remove them", arguments: [false, true])
    mutating func readers(isOwnShortage: Bool) throws {
        sequencer.isPeerShortOfMemory = false
        for names in [["a", "b"], ["a"], ["a"]] { _ = try write(readers: names) }
        if isOwnShortage { sequencer.memoryPressure = .high } else { sequencer.isPeerShortOfMemory = true }
        let repeated = try (0..<100).count { try write(readers: $0.isMultiple(of: 2) ? ["a"] : nil) == nil }
        let added = try (0..<100).count { _ in try write(readers: ["a"]) == nil && write(readers: ["a", "b"]) == nil }
        #expect([repeated, added] == [100, 40])
        let refusals = [
            try write(readers: nil), try write(readers: []), try write(readers: nil, payload: "null"),
            try write(readers: []),
        ]
        #expect(refusals == [nil, nil, nil, .allowanceUsedUp])
    }

    @Test("copies the messages of a batch without changing them")
    mutating func copies() throws {
        for names in [["a", "b"], ["a"], nil] { _ = try write(readers: names) }
        _ = try write(readers: nil, payload: String(repeating: "1", count: 20_000))
        _ = try write(readers: nil, payload: "null")
        _ = try create("stream", owner: "eve")
        _ = try write(key: "k", to: "stream", by: "eve", id: "id")
        var (copies, duplicated) = (batch, [Message?]())
        sequencer.copyMessages(in: &copies) { record in
            duplicated.append(record.message)
            return record
        }
        #expect(copies.map(\.record.body) == batch.map(\.record.body))
        #expect(copies.map(\.replacedReaders) == batch.map(\.replacedReaders))
        #expect(duplicated.map { $0?.payload.count } == [1, 1, 1, 0, 4, 1], "a large payload stays where it is")
        #expect(duplicated.map { $0?.key } == [nil, nil, nil, nil, nil, "k"], "the key of a row stays where it is")
    }

    @Test("renews the allowances only after all nodes have had enough memory")
    mutating func renewal() throws {
        var counts = [try createTopics(of: "eve")]
        sequencer.memoryPressure = .high
        sequencer.memoryPressure = .normal
        counts.append(try createTopics(of: "eve"))
        sequencer.isPeerShortOfMemory = false
        counts.append(try createTopics(of: "eve"))
        sequencer.isPeerShortOfMemory = true
        counts.append(try createTopics(of: "eve"))
        #expect(counts == [10, 0, 100, 10])
    }

    @Test("counts the net growth of other data, and gives essential growth a second allowance")
    mutating func otherData() {
        let full = 20 << 10
        let answers: [[Bool]] = [-full, full, -1, full + 1, 10 * full].map { bytes in
            sequencer.chargeGrowth(bytes, to: "eve")
            return [false, true].map { sequencer.allowsGrowth(by: "eve", isEssential: $0) }
        }
        #expect(answers == [[true, true], [false, true], [true, true], [false, false], [false, false]])
        #expect(sequencer.allowsGrowth(by: "ada"), "one user cannot use up the allowances of all")
    }

    @Test("gives no room for topics when a user deletes topics or frees other data")
    mutating func deletion() throws {
        var counts = [try createTopics(of: "eve")]
        _ = try sequencer.destroy(try TopicName("table"), at: wall, into: &batch).get()
        sequencer.chargeGrowth(-1 << 20, to: "eve")
        counts.append(try createTopics(of: "eve"))
        #expect(counts == [10, 0])
    }

    @Test("counts the first write to each topic, and separately the first change to its settings")
    mutating func firstUses() throws {
        sequencer.isPeerShortOfMemory = false
        for number in 0..<100 { _ = try create("t\(number)", owner: "eve") }
        sequencer.isPeerShortOfMemory = true
        let written = try (0..<100).count { try write(key: "k", to: "t\($0)", by: "eve") == nil }
        let changed = try [false, true, true].map { isByOwner in
            try (0..<100).count { number in
                let result = sequencer.change(
                    try TopicName("t\(number)"), retention: Retention(messages: 1), permission: nil,
                    isByOwnerOrAdmin: isByOwner, at: wall, into: &batch)
                guard case .failure(let refusal) = result else { return true }
                #expect(refusal == .allowanceUsedUp)
                return false
            }
        }
        #expect(written == 40)
        #expect(changed == [40, 80, 80], "a topic that has been changed can be changed again")
        let refusal = try write(key: "k", to: "t0", by: "eve")
        #expect(refusal == nil)
    }

    @Test("counts the public rows that a user makes private, apart from new rows")
    mutating func firstReaders() throws {
        sequencer.isPeerShortOfMemory = false
        for number in 0..<100 { _ = try write(key: "\(number)", by: "eve") }
        sequencer.isPeerShortOfMemory = true
        _ = try createTopics(of: "eve")
        let count = try (0..<100).count { try write(key: "\($0)", readers: ["eve"]) == nil }
        #expect(count == 40)
    }

    @Test("counts this node's first write to each table, even if the row exists")
    mutating func partitions() throws {
        let origin = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 20))
        let own = sequencer
        (sequencer, batch) = (Sequencer(start: SequencerStart(origin: origin)), [])
        for number in 0..<100 {
            _ = try create("t\(number)", kind: .table, owner: "eve")
            _ = try write(key: "k", to: "t\(number)", by: "eve")
        }
        sequencer = own
        for record in batch.map(\.record) { _ = sequencer.admit(record, at: wall, into: &batch) }
        let count = try (0..<100).count { try write(key: "k", to: "t\($0)", by: "eve") == nil }
        #expect(count == 40)
    }

    @Test(
        "stops remembering more message ids when its own node is short of memory", arguments: [0, 60], [false, true])
    mutating func messageIDs(countBefore: Int, isPressureNormal: Bool) throws {
        for number in 0..<countBefore { _ = try write(key: "k", by: "eve", id: "old\(number)") }
        _ = try write(key: "k", by: "eve")
        if isPressureNormal { sequencer.isShortOfMemory = true } else { sequencer.memoryPressure = .high }
        for number in 0..<100 { _ = try write(key: "k", by: "eve", id: "short\(number)") }
        #expect(sequencer.recentCount == max(countBefore, 6))
        (sequencer.memoryPressure, sequencer.isShortOfMemory) = (.normal, false)
        for number in 0..<100 { _ = try write(key: "k", by: "eve", id: "new\(number)") }
        #expect(sequencer.recentCount == 100)
    }
}
