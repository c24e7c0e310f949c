import Journal
import Model
import Testing

@Suite("A sequencer whose disk is low on space")
struct DiskShareTests {
    private static let mebibyte = 1 << 20
    private let wall = WallTime(milliseconds: 1_000_000)
    private var sequencer = Self.sequencer(node: 1)
    private var batch: [Sequenced] = []

    /// Each share is 4 MiB.
    init() throws {
        let topics: [(String, TopicDefinition.Kind, TopicDefinition.Durability)] = [
            ("stream", .stream, .disk), ("table", .table, .disk), ("memory", .stream, .memory),
        ]
        for (name, kind, durability) in topics {
            _ = sequencer.create(
                try TopicName(name), kind: kind, durability: durability, owner: "ada", groups: [],
                settings: TopicSettings(), at: wall, into: &batch)
        }
        sequencer.diskShares.freeBytesInShortage = 64 * Self.mebibyte
    }

    private static func sequencer(node: UInt64) -> Sequencer {
        Sequencer(start: SequencerStart(origin: Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: 10))))
    }

    private func draft(
        to name: String = "stream", by user: String? = "eve", id: String? = nil,
        payload: [UInt8] = Array(repeating: 49, count: mebibyte), headers: [MessageHeader] = []
    ) throws -> Draft {
        let row: RowDraft? = name == "table" ? RowDraft(readers: .kept, rights: .all, writer: nil) : nil
        return Draft(
            topic: try TopicName(name), event: "", key: "key", publisher: user ?? "root", source: "s", messageID: id,
            timeToLive: nil, payload: payload, needsOwnRecord: true, row: row,
            metadata: MessageMetadata(contentType: .json, headers: headers),
            account: user.map { DiskAccount(.messages, user: $0) })
    }

    /// Publishes the drafts, and returns how many were accepted.
    private mutating func accepted(_ drafts: [Draft], after delay: Duration = .zero) -> Int {
        var count = 0
        for draft in drafts {
            switch sequencer.publish(draft, at: wall + delay, into: &batch) {
            case .success: count += 1
            case .failure(let refusal): #expect(refusal == .diskShareUsedUp)
            }
        }
        return count
    }

    private mutating func accepted(ofTen draft: Draft, after delay: Duration = .zero) -> Int {
        accepted(Array(repeating: draft, count: 10), after: delay)
    }

    @Test("gives each user a share, and refills it in a day", arguments: ["stream", "table"])
    mutating func shares(topic: String) throws {
        let (eve, bob, admin) = (try draft(to: topic), try draft(to: topic, by: "bob"), try draft(to: topic, by: nil))
        let counts: [Int] = [
            accepted(ofTen: eve), accepted(ofTen: bob), accepted(ofTen: admin),
            accepted(ofTen: eve, after: .seconds(43_200)), accepted(ofTen: eve, after: .seconds(864_000)),
        ]
        #expect(counts == [4, 4, 10, 2, 4])
    }

    @Test("accepts deletions of rows and messages of memory topics without a share")
    mutating func exemptions() throws {
        let drafts = [
            try draft(to: "table"), try draft(to: "table", payload: Message.null), try draft(to: "memory"),
            try draft(payload: Message.null),
        ]
        let counts: [Int] = [accepted(ofTen: drafts[0]), accepted([drafts[1]]), accepted(ofTen: drafts[2])]
        #expect(counts == [4, 1, 10])
        let nullMessages = accepted([drafts[3]])
        #expect(nullMessages == 0)
    }

    @Test("counts the headers of a deletion")
    mutating func headersOfDeletions() throws {
        let header = MessageHeader(name: "large", value: Array(repeating: 49, count: Self.mebibyte))
        let pair = [
            try draft(to: "table", payload: [49]), try draft(to: "table", payload: Message.null, headers: [header]),
        ]
        let counts: [Int] = (1...5).map { _ in accepted(pair) }
        #expect(counts == [2, 2, 2, 2, 0])
    }

    @Test("counts only writes during a shortage, and remembers them in the next one")
    mutating func shortages() throws {
        let message = try draft()
        let counts: [Int] = [nil, 64 * Self.mebibyte, nil, 64 * Self.mebibyte].map { (freeBytes: Int?) in
            sequencer.diskShares.freeBytesInShortage = freeBytes
            return accepted(ofTen: message)
        }
        #expect(counts == [10, 4, 10, 0])
    }

    @Test("accepts the records of peers, and confirms retries of them with a second share")
    mutating func retries() throws {
        sequencer.diskShares.freeBytesInShortage = nil
        let drafts = try (1...20).map { try draft(id: "\($0)") }
        let originals = accepted(drafts)
        let records = batch.map(\.record)
        sequencer = Self.sequencer(node: 2)
        sequencer.diskShares.freeBytesInShortage = 64 * Self.mebibyte
        let admissions = records.map { sequencer.admit($0, at: wall, into: &batch) }
        #expect(originals == 20 && admissions.allSatisfy { $0 == .taken })
        let counts: [Int] = [accepted(ofTen: try draft()), accepted(drafts)]
        #expect(counts == [4, 4])
    }

    @Test(
        "lets a huge write use up only one share, with any amount of free space", arguments: [0, 1, 1 << 40, Int.max])
    func extremes(freeBytes: Int) {
        var shares = DiskShares()
        shares.freeBytesInShortage = freeBytes
        let (eve, bob) = (DiskAccount(.messages, user: "eve"), DiskAccount(.messages, user: "bob"))
        let results: [Bool] = [eve, eve, bob].map { shares.admit(.max, from: $0, at: wall) }
        #expect(results == [true, false, true])
        #expect(shares.allows(eve, at: wall + .seconds(1)))
    }

    @Test("begins at the headroom of the log's own space, and ends at 110% of it")
    func headroom() {
        var headroom = DiskHeadroom(percent: 20)
        let states: [Bool] = [21, 19, 21, 23, 21].map { (free: Int) in
            headroom.update(freeBytes: free << 30, logBytes: (100 - free) << 30)
            return headroom.isLow
        }
        #expect(states == [false, true, true, false, false])
        headroom.update(freeBytes: 40 * Self.mebibyte, logBytes: 60 * Self.mebibyte)
        #expect(headroom.isLow, "a small disk keeps half of its space")
        headroom.update(freeBytes: 3 << 30, logBytes: 0)
        #expect(!headroom.isLow)
        headroom.update(freeBytes: 900 * Self.mebibyte, logBytes: 2 << 30)
        #expect(headroom.isLow, "the headroom has space for the node's own topics")
        headroom.update(freeBytes: .max, logBytes: 1 << 40)
        #expect(!headroom.isLow)
    }
}
