import Journal
import Model
import Testing

@Suite("A sequencer of table rows")
struct RowTests {
    private let table: TopicName
    private let wall = WallTime(milliseconds: 1_000_000)
    private let own = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 10))
    private let peer = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 20))

    init() throws { table = try TopicName("orders") }

    private func sequencer(rows: Int = 100) throws -> Sequencer {
        var settings = SequencerSettings()
        settings.rows = rows
        var sequencer = Sequencer(start: SequencerStart(origin: own), settings: settings)
        var batch: [Sequenced] = []
        _ = try sequencer.create(
            table, kind: .table, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
            into: &batch
        ).get()
        return sequencer
    }

    private func draft(
        _ key: String, _ payload: String, readers: RowDraft.Readers = .kept, rights: PermissionMask.Rights = .all,
        writer: Principal? = nil, id: String? = nil, needsOwnRecord: Bool = false, user: String = "ada"
    ) -> Draft {
        Draft(
            topic: table, event: "new-message", key: key, publisher: user, source: "s", messageID: id, timeToLive: nil,
            payload: Array(payload.utf8), needsOwnRecord: needsOwnRecord,
            row: RowDraft(readers: readers, rights: rights, writer: writer))
    }

    /// A peer's version of a row. `time` is in milliseconds after the test's own time.
    private func record(
        _ key: String, revision: UInt64, position: UInt64, after milliseconds: Int64, payload: String = "9",
        id: String? = nil, user: String = "ada"
    ) -> Record {
        Record(
            origin: peer, slot: Slot(of: table), position: position,
            time: HybridTime(milliseconds: UInt64(wall.milliseconds + milliseconds)), seen: 0,
            body: .message(
                Message(
                    topic: table, generation: 1, offset: position, event: "update", key: key, publisher: user,
                    source: "p",
                    messageID: id, expiry: nil, payload: Array(payload.utf8), row: RowVersion(revision: revision))))
    }

    @Test("reports whether a row is created, updated or deleted, and counts its versions")
    func events() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        for payload in ["1", "2", "null", "3"] {
            _ = try sequencer.publish(draft("a", payload), at: wall, into: &batch).get()
        }
        #expect(batch.compactMap(\.record.message?.event) == ["create", "update", "delete", "create"])
        #expect(batch.compactMap(\.record.message?.row?.revision) == [1, 2, 3, 4])
    }

    @Test("asks for readers if the user's earlier public write has beaten her private one", arguments: [-1, 0, 1])
    func earlierWriteWins(milliseconds: Int64) throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        let onlyAda = RowReaders(users: ["ada"], groups: [])
        _ = try sequencer.publish(draft("a", "1", readers: .changed(onlyAda)), at: wall, into: &batch).get()
        _ = sequencer.admit(record("a", revision: 2, position: 1, after: milliseconds), at: wall, into: &batch)
        let result = sequencer.publish(draft("a", "2"), at: wall, into: &batch)
        #expect((result == .failure(.rowNeedsReaders)) == (milliseconds <= 0))
    }

    @Test("refuses a row with readers if the topic has become a stream")
    func readersInStream() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (Sequencer(start: SequencerStart(origin: own)), [])
        _ = try sequencer.create(
            table, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
            into: &batch
        ).get()
        let row = draft("a", "1", readers: .changed(RowReaders(users: ["ada"], groups: [])))
        #expect(sequencer.publish(row, at: wall, into: &batch) == .failure(.topicChanged))
    }

    @Test("refuses to delete a row that does not exist, and writes nothing")
    func unknownRow() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        #expect(sequencer.publish(draft("a", "null"), at: wall, into: &batch) == .failure(.rowUnknown))
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        _ = try sequencer.publish(draft("a", "null"), at: wall, into: &batch).get()
        #expect(sequencer.publish(draft("a", "null"), at: wall, into: &batch) == .failure(.rowUnknown))
        #expect(batch.count == 2)
    }

    @Test("adds the last value to a deletion if the publisher has read exactly that version")
    func former() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        let (ann, all) = (RowReaders(users: ["ann"], groups: []), RowDraft.Readers.changed(nil))
        func end(after row: Record, readers: RowDraft.Readers = .kept) throws -> Message? {
            let draft = draft("a", "null", readers: readers)
            var deletion = draft.row
            deletion?.former = FormerRow(row)
            _ = try sequencer.publish(draft.with(row: deletion), at: wall, into: &batch).get()
            return batch.last?.record.message
        }
        _ = try sequencer.publish(draft("a", "1", readers: .changed(ann)), at: wall, into: &batch).get()
        let first = batch[0].record
        let end1 = try end(after: first, readers: all)
        #expect(end1?.formerPayload == Array("1".utf8) && end1?.row?.readers == ann)
        _ = try sequencer.publish(draft("a", "2"), at: wall, into: &batch).get()
        #expect(try end(after: first)?.formerPayload == nil)
    }

    @Test("allows only what the permission mask allows")
    func rights() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        #expect(
            sequencer.publish(draft("a", "1", rights: .update), at: wall, into: &batch)
                == .failure(.rowForbidden(.create)))
        _ = try sequencer.publish(draft("a", "1", rights: .create), at: wall, into: &batch).get()
        #expect(
            sequencer.publish(draft("a", "2", rights: .create), at: wall, into: &batch)
                == .failure(.rowForbidden(.update)))
        #expect(
            sequencer.publish(draft("a", "null", rights: [.create, .update]), at: wall, into: &batch)
                == .failure(.rowForbidden(.delete)))
        #expect(batch.count == 1)
    }

    @Test("keeps a row's readers until they are changed, and lets only readers and admins write it")
    func readers() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        let ann = Principal(user: "ann", roles: [])
        let bob = Principal(user: "bob", groups: ["staff"], roles: [])
        let only = RowReaders(users: ["ann"], groups: [])
        _ = try sequencer.publish(draft("a", "1", readers: .changed(only), writer: ann), at: wall, into: &batch).get()
        #expect(
            sequencer.publish(draft("a", "2", writer: bob), at: wall, into: &batch) == .failure(.rowForbidden(.update)))
        _ = try sequencer.publish(draft("a", "2", writer: ann), at: wall, into: &batch).get()
        #expect(batch.last?.record.message?.row?.readers == only)
        let staff = RowReaders(users: [], groups: ["staff"])
        _ = try sequencer.publish(draft("a", "3", readers: .changed(staff), writer: ann), at: wall, into: &batch).get()
        _ = try sequencer.publish(draft("a", "4", writer: bob), at: wall, into: &batch).get()
        #expect(
            batch.last?.record.message?.row
                == RowVersion(revision: 1_000_003, readers: staff, former: .some(only.union(staff)))
        )
        #expect(batch.last?.replacedReaders == .some(staff))
    }

    @Test("uses the version with the highest revision and then time, in any order of arrival")
    func merging() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        _ = try sequencer.publish(draft("a", "2"), at: wall, into: &batch).get()
        // A higher revision wins over a later time. With equal revisions, the later time wins.
        for (position, row) in [(1, 60_000), (2, 50_000), (2, 70_000)].enumerated() {
            let record = record("a", revision: UInt64(row.0), position: UInt64(position + 1), after: Int64(row.1))
            #expect(sequencer.admit(record, at: wall, into: &batch) == .taken)
        }
        #expect(batch.map(\.isSilent) == [false, false, true, false, false])
        _ = try sequencer.publish(draft("a", "5"), at: wall, into: &batch).get()
        #expect(batch.last?.record.message?.row?.revision == 3)
    }

    @Test("does not let a peer's later versions undo a removal of readers")
    func removal() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        let bob = RowReaders(users: ["bob"], groups: [])
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        _ = try sequencer.publish(draft("a", "2", readers: .changed(bob)), at: wall, into: &batch).get()
        let stale = record("a", revision: 50, position: 1, after: 100)
        #expect(sequencer.admit(stale, at: wall, into: &batch) == .taken && batch.last?.isSilent == true)
        _ = try sequencer.publish(draft("a", "3"), at: wall, into: &batch).get()
        #expect(batch.last?.record.message?.row?.readers == bob)
    }

    /// Two sequencers that know the table, and the records that each has written.
    private struct Pair {
        var nodes: [Sequencer]
        var wall: WallTime
        var written: [[Sequenced]] = [[], []]

        /// Returns the refusal; nil if the row was written.
        mutating func publish(_ draft: Draft, on node: Int) -> SequencerRefusal? {
            var batch: [Sequenced] = []
            let result = nodes[node].publish(draft, at: wall, into: &batch)
            written[node] += batch
            if case .failure(let refusal) = result { return refusal }
            return nil
        }

        /// Sends all records to the other node, including those that it already has.
        mutating func replicate() {
            var batch: [Sequenced] = []
            for node in 0..<2 {
                for item in written[1 - node] { _ = nodes[node].admit(item.record, at: wall, into: &batch) }
            }
        }
    }

    private func makePair() throws -> Pair {
        var first = Sequencer(start: SequencerStart(origin: own))
        var batch: [Sequenced] = []
        _ = try first.create(
            table, kind: .table, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
            into: &batch
        ).get()
        var pair = Pair(nodes: [first, Sequencer(start: SequencerStart(origin: peer))], wall: wall)
        pair.written[0] = batch
        pair.replicate()
        return pair
    }

    /// A write to the row `a`. The user `root` is an admin.
    private func write(by user: String, for users: [String]? = nil) -> Draft {
        var readers = RowDraft.Readers.kept
        if let users { readers = .changed(RowReaders(users: users, groups: [])) }
        let writer: Principal? = user == "root" ? nil : Principal(user: user, roles: [])
        return draft("a", "1", readers: readers, writer: writer, user: user)
    }

    @Test("asks for readers after a private row has lost against another user's row", arguments: [0, 1, 2], [0, 1])
    func lostCreation(way: Int, node: Int) throws {
        var pair = try makePair()
        let shared = ["ann", "bob", "eve"]
        let attacks: [[[String]?]] = [[nil, nil, nil], [shared, shared], [nil, ["eve"], shared]]
        _ = pair.publish(write(by: "ann", for: ["ann", "bob"]), on: 0)
        for users in attacks[way] { _ = pair.publish(write(by: "eve", for: users), on: 1) }
        pair.replicate()
        let drafts = [
            write(by: "ann"), write(by: "eve", for: shared), write(by: "ann"), write(by: "bob"),
            write(by: "ann", for: ["ann"]), write(by: "ann"),
        ]
        let refusals: [SequencerRefusal?] = drafts.map { pair.publish($0, on: node) }
        let expected: [SequencerRefusal?] = [.rowNeedsReaders, nil, .rowNeedsReaders, .rowNeedsReaders, nil, nil]
        #expect(refusals == expected)
    }

    /// Every sequence of up to `length` changes that Eve can try on the row `a`.
    private func changesByEve(upTo length: Int, owner: String) -> [[Draft]] {
        guard length > 0 else { return [[]] }
        let eve = Principal(user: "eve", roles: [])
        func change(_ payload: String, _ readers: RowDraft.Readers) -> Draft {
            let row = RowDraft(readers: readers, rights: .all, writer: eve, owner: owner)
            return draft("a", payload, user: "eve").with(row: row)
        }
        let lists: [[String]] = [[], ["eve"], ["ann"], ["ann", "eve"]]
        var changes: [Draft] = lists.map { change("1", .changed(RowReaders(users: $0, groups: []))) }
        changes += [change("1", .changed(nil)), change("null", .kept)]
        var sequences: [[Draft]] = [[]]
        for rest in changesByEve(upTo: length - 1, owner: owner) {
            for first in changes { sequences.append([first] + rest) }
        }
        return sequences
    }

    /// Whether Ann's next write without readers would be accepted, and readable by others.
    private func leaks(_ pair: Pair, on node: Int) -> Bool {
        var pair = pair
        guard pair.publish(write(by: "ann"), on: node) == nil else { return false }
        return pair.written[node].last?.record.message?.row?.readers?.users != ["ann"]
    }

    @Test("keeps an update private, whatever an intruder does around a conflict", arguments: ["", "eve"])
    func everyTakeover(owner: String) throws {
        func running(_ changes: [Draft], after pair: Pair) -> Pair? {
            var pair = pair
            guard changes.allSatisfy({ pair.publish($0, on: 1) == nil }) else { return nil }
            pair.replicate()
            return pair
        }
        let (short, long) = (changesByEve(upTo: 2, owner: owner), changesByEve(upTo: 3, owner: owner))
        for (first, before) in short.enumerated() {
            guard var prepared = running(before, after: try makePair()),
                prepared.publish(write(by: "ann", for: ["ann"]), on: 0) == nil
            else { continue }
            for (second, during) in long.enumerated() {
                guard let merged = running(during, after: prepared) else { continue }
                for (third, after) in short.enumerated() {
                    guard let pair = running(after, after: merged), leaks(pair, on: 0) || leaks(pair, on: 1)
                    else { continue }
                    Issue.record("the update leaks after the sequences \(first), \(second) and \(third)")
                    return
                }
            }
        }
    }

    @Test("keeps a removal if a reader updates the intruder's row, whichever versions are skipped", arguments: [1, 4])
    func takeoverBehindUpdate(receivedCount: Int) throws {
        let eve = Principal(user: "eve", roles: [])
        let lists: [RowReaders?] = [
            nil, RowReaders(users: ["ann", "bob", "eve"], groups: []),
            RowReaders(users: ["ann", "bob", "accomplice"], groups: []),
            RowReaders(users: ["ann", "bob"], groups: ["accomplices"]),
        ]
        for list in lists {
            var pair = try makePair()
            _ = pair.publish(write(by: "ann", for: ["ann", "bob", "eve"]), on: 0)
            pair.replicate()
            _ = pair.publish(write(by: "ann", for: ["ann", "bob"]), on: 0)
            pair.wall = WallTime(milliseconds: wall.milliseconds + 10)
            let drafts = [
                write(by: "eve", for: ["ann", "bob", "eve", "x"]), write(by: "eve", for: ["ann", "bob", "eve"]),
                draft("a", "1", readers: .changed(list), writer: eve, user: "eve"), write(by: "bob"),
            ]
            let refusals: [SequencerRefusal] = drafts.compactMap { pair.publish($0, on: 1) }
            #expect(refusals == [])
            let (skipped, received) = (pair.written[1].dropLast(receivedCount), pair.written[1].suffix(receivedCount))
            var batch: [Sequenced] = []
            for record in skipped.map(\.record) {
                let range = AbsentRange(origin: peer, slot: record.slot, from: record.position, to: record.position)
                _ = pair.nodes[0].skip(range)
            }
            for item in received { _ = pair.nodes[0].admit(item.record, at: pair.wall, into: &batch) }
            #expect(batch.last?.record.message?.publisher == "bob")
            let refusal = pair.publish(write(by: "ann"), on: 0)
            #expect(refusal == .rowNeedsReaders)
        }
    }

    /// A run of the user's schedule, which writes the row `a`.
    private func scheduledWrite(by user: String, for users: [String]? = nil) -> Draft {
        var row = write(by: user, for: users).row
        row?.scheduleOwner = user
        return draft("a", "1", user: Schedule.publisher).with(row: row)
    }

    @Test("asks for readers after a private row has lost against a schedule", arguments: [false, true], [0, 1])
    func lostToSchedule(isLoserScheduled: Bool, node: Int) throws {
        var pair = try makePair()
        _ = pair.publish(write(by: "ann", for: ["ann"]), on: 0)
        _ = pair.publish(isLoserScheduled ? scheduledWrite(by: "ann") : write(by: "ann"), on: 0)
        _ = pair.publish(write(by: "eve", for: ["ann", "eve"]), on: 1)
        for _ in 0..<2 { _ = pair.publish(scheduledWrite(by: "eve"), on: 1) }
        pair.replicate()
        let refusal = pair.publish(write(by: "ann"), on: node)
        #expect(refusal == .rowNeedsReaders)
    }

    @Test("does not let a schedule undo the removal of a reader")
    func scheduleAfterRemoval() throws {
        var pair = try makePair()
        let run = scheduledWrite(by: "ann", for: ["ann", "bob"])
        let drafts = [run, run, write(by: "ann", for: ["ann"]), run]
        let refusals: [SequencerRefusal?] = drafts.map { pair.publish($0, on: 0) }
        let expected: [SequencerRefusal?] = [nil, nil, nil, .rowForbidden(.update)]
        #expect(refusals == expected)
    }

    @Test("does not ask for readers after a reader or an admin has shared a row", arguments: ["bob", "root"], [0, 1])
    func sharing(user: String, node: Int) throws {
        var pair = try makePair()
        _ = pair.publish(write(by: "ann", for: ["ann", "bob"]), on: 0)
        pair.replicate()
        // Within the same millisecond, a node cannot tell this write from an earlier one, and asks for readers.
        pair.wall = WallTime(milliseconds: wall.milliseconds + 1)
        let shared = pair.publish(write(by: user, for: ["ann", "bob", "eve"]), on: 1)
        pair.replicate()
        let updated = pair.publish(write(by: "ann"), on: node)
        #expect(shared == nil && updated == nil)
    }

    @Test("writes its own copy of a peer's row without replacing a newer version")
    func duplicate() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        _ = sequencer.admit(
            record("a", revision: 1, position: 1, after: 0, payload: "1", id: "m"), at: wall, into: &batch)
        _ = try sequencer.publish(draft("a", "2"), at: wall, into: &batch).get()
        let receipt = try sequencer.publish(draft("a", "1", id: "m", needsOwnRecord: true), at: wall, into: &batch)
            .get()
        #expect(receipt.isRepeat && receipt.partition.origin == peer)
        #expect(batch.last?.record.message?.row?.revision == 0 && batch.last?.isSilent == true)
        _ = try sequencer.publish(draft("a", "3"), at: wall, into: &batch).get()
        #expect(batch.last?.record.message?.row?.revision == 3)
    }

    @Test("keeps its own copy of a private row private although the row has become public")
    func privateDuplicate() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        let readers = RowReaders(users: ["ada"], groups: [])
        _ = sequencer.admit(
            record("a", revision: 1, position: 1, after: 0, payload: "1", id: "m"), at: wall, into: &batch)
        _ = try sequencer.publish(draft("a", "2", readers: .changed(nil)), at: wall, into: &batch).get()
        let retry = draft("a", "1", readers: .changed(readers), id: "m", needsOwnRecord: true)
        #expect(try sequencer.publish(retry, at: wall, into: &batch).get().isRepeat)
        #expect(batch.last?.record.message?.row?.readers == readers)
    }

    @Test("shows its own copy of a row to nobody once the original is replaced", arguments: [false, true])
    func duplicateWithoutReaders(isReplaced: Bool) throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        _ = sequencer.admit(
            record("a", revision: 1, position: 1, after: 0, payload: "1", id: "m"), at: wall, into: &batch)
        if isReplaced { _ = try sequencer.publish(draft("a", "2"), at: wall, into: &batch).get() }
        let retry = draft("a", "1", id: "m", needsOwnRecord: true)
        #expect(try sequencer.publish(retry, at: wall, into: &batch).get().isRepeat)
        let expected = isReplaced ? RowReaders(users: [], groups: []) : nil
        #expect(batch.last?.record.message?.row?.readers == expected)
    }

    @Test("writes no public copy if it knows the message id but not the row", arguments: ["1", "null"])
    func duplicateOfUnknownRow(payload: String) throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        let original = record("a", revision: 1, position: 1, after: 0, id: "m", user: "$schedule")
        _ = sequencer.admit(original, at: wall, into: &batch)
        let retry = draft("b", payload, id: "m", needsOwnRecord: true, user: "$schedule")
        let result = sequencer.publish(retry, at: wall, into: &batch)
        let expected: SequencerRefusal = payload == "null" ? .rowUnknown : .rowNeedsReaders
        #expect(throws: expected) { try result.get() }
    }

    @Test("delivers a peer's newer version even if its message id was used before")
    func original() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        for (position, revision) in [(1, 0), (2, 2)] as [(UInt64, UInt64)] {
            let record = record("a", revision: revision, position: position, after: 100, payload: "2", id: "m")
            #expect(sequencer.admit(record, at: wall, into: &batch) == .taken)
        }
        #expect(batch.map(\.isSilent) == [false, true, false])
    }

    @Test("stores consumers even if other tables have used up the limit, and does not count them")
    func consumersAboveLimit() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 1), [])
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        _ = try sequencer.create(
            .consumers, kind: .table, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
            into: &batch
        ).get()
        let consumer = Draft(
            topic: .consumers, event: "", key: "1/0", publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Array("{}".utf8), row: RowDraft(readers: .kept, rights: .all, writer: nil))
        _ = try sequencer.publish(consumer, at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 1)
        _ = try sequencer.destroy(.consumers, at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 1)
    }

    @Test("adds no rows or topics while memory is short, except those of peers and of the node itself")
    func shortOfMemory() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        func refusalOfCreating(_ name: String) throws -> SequencerRefusal? {
            let result = sequencer.create(
                try TopicName(name), kind: .stream, durability: .disk, owner: "", groups: [],
                settings: TopicSettings(), at: wall, into: &batch)
            if case .failure(let refusal) = result { return refusal }
            return nil
        }
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        sequencer.memoryPressure = .high
        #expect(sequencer.publish(draft("b", "1"), at: wall, into: &batch) == .failure(.shortOfMemory))
        _ = try sequencer.publish(draft("a", "2"), at: wall, into: &batch).get()
        #expect(sequencer.admit(record("c", revision: 1, position: 1, after: 0), at: wall, into: &batch) == .taken)
        let refusals = try ["new", "$pusher/1/room", "orders", "$groups"].map(refusalOfCreating)
        #expect(refusals == [.shortOfMemory, .shortOfMemory, .topicExists, nil])
        sequencer.memoryPressure = .normal
        _ = try sequencer.publish(draft("b", "1"), at: wall, into: &batch).get()
    }

    @Test("accepts only retries, deletions and the records of peers under critical memory pressure")
    func criticalPressure() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(), [])
        _ = try sequencer.publish(draft("a", "1", id: "first"), at: wall, into: &batch).get()
        sequencer.memoryPressure = .critical
        #expect(sequencer.publish(draft("a", "2"), at: wall, into: &batch) == .failure(.outOfMemory))
        #expect(try sequencer.publish(draft("a", "1", id: "first"), at: wall, into: &batch).get().isRepeat)
        _ = try sequencer.publish(draft("a", "null"), at: wall, into: &batch).get()
        #expect(sequencer.admit(record("c", revision: 1, position: 1, after: 0), at: wall, into: &batch) == .taken)
    }

    @Test("creates no rows above its limit, but accepts those of peers")
    func bound() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 2), [])
        for key in ["a", "b"] { _ = try sequencer.publish(draft(key, "1"), at: wall, into: &batch).get() }
        #expect(sequencer.publish(draft("c", "1"), at: wall, into: &batch) == .failure(.rowLimit(2)))
        _ = try sequencer.publish(draft("a", "2"), at: wall, into: &batch).get()
        #expect(sequencer.admit(record("c", revision: 1, position: 1, after: 0), at: wall, into: &batch) == .taken)
        #expect(sequencer.rowCount == 3)
        _ = try sequencer.destroy(table, at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 0)
    }

    /// Readers whose names count as 64 bytes each.
    private func readers(_ numbers: Range<Int>) -> RowDraft.Readers {
        .changed(RowReaders(users: numbers.map { "reader-name-\(1_000 + $0)" }, groups: []))
    }

    @Test("counts a row with a long key or many readers as several rows")
    func weight() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 100), [])
        _ = try sequencer.publish(draft(String(repeating: "k", count: 255), "1"), at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 2)
        _ = try sequencer.publish(draft("a", "1", readers: readers(0..<100)), at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 53)
        let refused = sequencer.publish(draft("b", "1", readers: readers(0..<200)), at: wall, into: &batch)
        #expect(refused == .failure(.rowLimit(100)))
        _ = try sequencer.destroy(table, at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 0)
    }

    @Test("counts the readers of the rows that it finds after a restart")
    func weightAfterRestart() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 100), [])
        _ = try sequencer.publish(draft("a", "1", readers: readers(0..<100)), at: wall, into: &batch).get()
        let record = try #require(batch.last?.record)
        let head = try #require(RowHead(record))
        var start = SequencerStart(origin: own)
        start.rows = [TopicGeneration(name: table, generation: 1): [ComposedKey("a"): head]]
        #expect(Sequencer(start: start).rowCount == 51)
        // Caches and queues limit their memory with this number.
        #expect(record.payloadCount == 6_401)
    }

    @Test("refuses more readers at its limit, but accepts new values, fewer readers and deletions")
    func growthAtLimit() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 11), [])
        _ = try sequencer.publish(draft("a", "1", readers: readers(0..<20)), at: wall, into: &batch).get()
        let refused = sequencer.publish(draft("a", "2", readers: readers(0..<24)), at: wall, into: &batch)
        #expect(refused == .failure(.rowLimit(11)))
        for next in [draft("a", "3"), draft("a", "4", readers: readers(0..<19)), draft("a", "null")] {
            _ = try sequencer.publish(next, at: wall, into: &batch).get()
            #expect(sequencer.rowCount <= 11)
        }
        // The old readers remain as former readers, so different readers need more room.
        let replaced = sequencer.publish(draft("a", "5", readers: readers(20..<39)), at: wall, into: &batch)
        #expect(replaced == .failure(.rowLimit(11)))
    }

    @Test("asks a publisher whose private write was refused for readers, until it has sent some")
    func refusedReaders() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 1), [])
        let large = draft("a", "1", readers: readers(0..<100))
        #expect(sequencer.publish(large, at: wall, into: &batch) == .failure(.rowLimit(1)))
        #expect(sequencer.publish(draft("a", "2"), at: wall, into: &batch) == .failure(.readersWereRefused))
        _ = try sequencer.publish(draft("a", "3", readers: .changed(nil), user: "eve"), at: wall, into: &batch).get()
        _ = try sequencer.publish(draft("a", "4", user: "eve"), at: wall, into: &batch).get()
        #expect(sequencer.publish(draft("a", "5"), at: wall, into: &batch) == .failure(.readersWereRefused))
        _ = try sequencer.publish(draft("a", "6", readers: .changed(nil)), at: wall, into: &batch).get()
        _ = try sequencer.publish(draft("a", "7"), at: wall, into: &batch).get()
    }

    @Test("restricts a public row to a few readers at its limit, but not to many")
    func restrictionAtLimit() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 1), [])
        _ = try sequencer.publish(draft("a", "1"), at: wall, into: &batch).get()
        let refused = sequencer.publish(draft("a", "2", readers: readers(0..<100)), at: wall, into: &batch)
        #expect(refused == .failure(.rowLimit(1)))
        _ = try sequencer.publish(draft("a", "2", readers: readers(0..<4)), at: wall, into: &batch).get()
        #expect(sequencer.rowCount == 2)
    }

    @Test("lets each user create a few rows above its limit, until a shared reserve is used up")
    func reserve() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 100), [])
        let counts = ["a", "b", "c", "d", "e", "f"].map { user in
            for key in 0..<200 {
                _ = sequencer.publish(draft("\(user)\(key)", "1", user: user), at: wall, into: &batch)
            }
            return sequencer.rowCount
        }
        #expect(counts == [105, 110, 115, 120, 125, 125])
    }

    @Test("keeps the reserve for other users if one user has filled the limit on two nodes at once")
    func reserveAfterRace() throws {
        var (sequencer, batch): (Sequencer, [Sequenced]) = (try sequencer(rows: 100), [])
        for position: UInt64 in 1...210 {
            let row = record("eve\(position)", revision: 1, position: position, after: 0, user: "eve")
            _ = sequencer.admit(row, at: wall, into: &batch)
        }
        let counts = ["eve", "a", "b", "c", "d", "e"].map { user in
            for key in 0..<20 {
                _ = sequencer.publish(draft("\(user)/\(key)", "1", user: user), at: wall, into: &batch)
            }
            return sequencer.rowCount
        }
        #expect(counts == [210, 215, 220, 225, 230, 230])
    }
}
