import Journal
import Model
import Testing

@Suite("A node that lags behind one of its peers")
struct LaggingNodeTests {
    private struct Node {
        var sequencer: Sequencer
        var batch: [Sequenced] = []
        let wall = WallTime(milliseconds: 1_000_000)

        init(_ number: UInt64, deferredDeletions: Int = 0) {
            var settings = SequencerSettings()
            settings.rows = 200
            settings.deferredDeletions = deferredDeletions
            let origin = Origin(node: NodeID(rawValue: number), epoch: Epoch(rawValue: 10))
            sequencer = Sequencer(start: SequencerStart(origin: origin), settings: settings)
        }

        /// Admits the records that `peer` has written itself.
        mutating func receive(from peer: Node) {
            let records: [Record] = peer.batch.map(\.record).filter { $0.origin == peer.sequencer.origin }
            _ = sequencer.admit(records, isSyncDeferred: false, at: wall, into: &batch)
        }

        mutating func create(_ name: TopicName) throws {
            _ = try sequencer.create(
                name, kind: .table, durability: .disk, owner: "eve", groups: [], settings: TopicSettings(), at: wall,
                into: &batch
            ).get()
        }

        mutating func destroy(_ name: TopicName) throws {
            _ = try sequencer.destroy(name, at: wall, into: &batch).get()
        }

        mutating func replace(_ topic: TopicDefinition) throws {
            _ = try sequencer.replace(topic, at: wall, into: &batch).get()
        }

        mutating func schedule(_ change: ScheduleChange) { sequencer.schedule(change, at: wall, into: &batch) }

        /// Writes a row, unless the node refuses it.
        mutating func write(_ key: String, in table: TopicName, readers: RowDraft.Readers = .kept) {
            let draft = Draft(
                topic: table, event: "new-message", key: key, publisher: "eve", source: "s", messageID: nil,
                timeToLive: nil, payload: [49], needsOwnRecord: false,
                row: RowDraft(readers: readers, rights: .all, writer: nil))
            _ = sequencer.publish(draft, at: wall, into: &batch)
        }
    }

    private let table: TopicName

    init() throws { table = try TopicName("orders") }

    @Test("drops the rows of a table that this peer has created and deleted")
    func deletedRows() throws {
        var (remover, writer, late) = (Node(1), Node(2), Node(3))
        try remover.create(table)
        writer.receive(from: remover)
        writer.write("a", in: table)
        late.receive(from: writer)
        #expect(late.sequencer.rowCount == 1)
        try remover.destroy(table)
        writer.receive(from: remover)
        late.receive(from: writer)
        #expect(late.sequencer.rowCount == 0)
    }

    @Test("keeps a deleted table for that peer's last writes, unless it is large", arguments: [20, 21])
    func deferredDeletion(rowCount: Int) throws {
        var (remover, writer, late) = (Node(1), Node(2, deferredDeletions: 1), Node(3))
        try writer.create(table)
        for number in 0..<rowCount { writer.write("\(number)", in: table) }
        remover.receive(from: writer)
        try remover.destroy(table)
        writer.receive(from: remover)
        late.receive(from: writer)
        #expect(late.sequencer.rowCount == (rowCount > 20 ? 0 : rowCount))
    }

    @Test("drops a topic that this peer has deleted", arguments: [false, true])
    func deletedTopic(hasRival: Bool) throws {
        var (remover, writer, late) = (Node(1), Node(2), Node(3))
        if hasRival { try remover.create(table) }
        try writer.create(table)
        remover.receive(from: writer)
        try remover.destroy(table)
        writer.receive(from: remover)
        late.receive(from: writer)
        #expect(late.sequencer.registry.liveCount == 0)
    }

    @Test("drops the rows of a table that this peer has replaced, and never sees its name unused")
    func replacedTable() throws {
        var (remover, writer, late) = (Node(1), Node(2), Node(3))
        try writer.create(table)
        writer.write("a", in: table)
        remover.receive(from: writer)
        let old = try #require(remover.sequencer.registry.topic(table))
        try remover.replace(old)
        writer.receive(from: remover)
        late.receive(from: writer)
        let generations: [UInt32?] = late.batch.compactMap(\.transition).map { $0.after?.generation }
        #expect(generations == [1, 2])
        #expect(late.sequencer.rowCount == 0)
        late.receive(from: remover)
        #expect(late.sequencer.registry == remover.sequencer.registry)
    }

    @Test("stays within the row limit while this peer makes large rows small")
    func shrunkRows() throws {
        var (remover, writer, late) = (Node(1), Node(2), Node(3))
        try writer.create(table)
        let readers = RowReaders(users: (1_000..<1_100).map { "reader-name-\($0)" }, groups: [])
        for number in 0..<10 {
            writer.write("\(number)", in: table, readers: .changed(readers))
            remover.receive(from: writer)
            for _ in 0..<2 { remover.write("\(number)", in: table, readers: .changed(nil)) }
            writer.receive(from: remover)
        }
        late.receive(from: writer)
        #expect(late.sequencer.rowCount > 100)
        #expect(late.sequencer.rowCount <= 250)
        try writer.destroy(table)
        #expect(writer.sequencer.rowCount == 0)
    }

    @Test("drops a schedule that this peer has removed")
    func removedSchedule() {
        var (remover, writer, late) = (Node(1), Node(2), Node(3))
        let schedule = Schedule(
            id: "a", name: "a", timing: .interval(.seconds(1)), action: .query(sql: "SELECT 1", parameters: []),
            creator: Principal(user: "eve", roles: ["user"]), created: WallTime(milliseconds: 0))
        writer.schedule(.created(schedule))
        remover.receive(from: writer)
        remover.schedule(.removed(id: "a"))
        writer.receive(from: remover)
        late.receive(from: writer)
        #expect(late.sequencer.registry.liveSchedules.isEmpty)
    }
}
