import Journal
import Model
import Testing

@Suite("A sequencer")
struct SequencerTests {
    private let topic: TopicName
    private let wall = WallTime(milliseconds: 1_000_000)
    private let own = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 10))
    private let peer = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 20))

    init() throws {
        topic = try TopicName("news")
    }

    private func draft(_ id: String? = nil, needsOwnRecord: Bool = false) -> Draft {
        Draft(
            topic: topic, event: "new-message", key: nil, publisher: "ada", source: "s", messageID: id, timeToLive: nil,
            payload: [49], needsOwnRecord: needsOwnRecord)
    }

    private func sequencer(_ durability: TopicDefinition.Durability = .disk) throws -> (Sequencer, [Sequenced]) {
        var sequencer = Sequencer(start: SequencerStart(origin: own))
        var batch: [Sequenced] = []
        _ = try sequencer.create(
            topic, kind: .stream, durability: durability, owner: "", groups: [], settings: TopicSettings(), at: wall,
            into: &batch
        ).get()
        return (sequencer, batch)
    }

    @Test("does not reuse a generation that was deleted under another spelling after a purge")
    func otherSpelling() throws {
        var (sequencer, batch) = try sequencer()
        sequencer.purge(at: wall, into: &batch)
        let (composed, decomposed) = (try TopicName("caf\u{E9}"), try TopicName("cafe\u{301}"))
        var generations: [UInt32] = []
        for _ in 0..<2 {
            let created = try sequencer.create(
                composed, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch
            ).get()
            generations.append(created.generation)
            _ = try sequencer.destroy(decomposed, at: wall, into: &batch).get()
        }
        #expect(generations == [1, 2])
    }

    @Test("refuses a message that was allowed for another generation of the topic")
    func otherGeneration() throws {
        var (sequencer, batch) = try sequencer()
        _ = sequencer.publish(draft().with(generation: 2), at: wall, into: &batch)
        #expect(batch.count == 1)
        _ = try sequencer.publish(draft().with(generation: 1), at: wall, into: &batch).get()
    }

    private func message(
        _ offset: UInt64, position: UInt64, seen: UInt64 = 0, id: String? = nil, generation: UInt32 = 1
    ) -> Record {
        Record(
            origin: peer, slot: Slot(of: topic), position: position,
            time: HybridTime(milliseconds: 1_000_000, counter: UInt16(offset)),
            seen: seen,
            body: .message(
                Message(
                    topic: topic, generation: generation, offset: offset, event: "new-message", key: nil,
                    publisher: "ada",
                    source: "p", messageID: id, expiry: nil, payload: [49])))
    }

    @Test("assigns positions, offsets and sequences without gaps, and increasing times")
    func density() throws {
        var (sequencer, batch) = try sequencer()
        for _ in 0..<5 { _ = try sequencer.publish(draft(), at: wall, into: &batch).get() }
        #expect(batch.map(\.sequence) == [1, 2, 3, 4, 5, 6])
        #expect(batch.dropFirst().map(\.record.position) == [1, 2, 3, 4, 5])
        #expect(batch.compactMap(\.record.message?.offset) == [1, 2, 3, 4, 5])
        #expect(zip(batch, batch.dropFirst()).allSatisfy { $0.record.time < $1.record.time })
        #expect(batch.last?.record.seen == 1)
    }

    @Test("keeps a topic's offset when its settings change or another topic ends, and restarts it in a new generation")
    func ownOffsets() throws {
        var (sequencer, batch) = try sequencer(.memory)
        let other = try sequencer.create(
            TopicName("other"), kind: .stream, durability: .memory, owner: "", groups: [], settings: TopicSettings(),
            at: wall, into: &batch
        ).get()
        let otherDraft = Draft(
            topic: other.name, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: [49])
        #expect(sequencer.heads(of: topic).isEmpty)
        for next in [otherDraft, draft(), draft()] { _ = sequencer.publish(next, at: wall, into: &batch) }
        _ = try sequencer.change(topic, retention: nil, permission: .ownerOnly, at: wall, into: &batch).get()
        _ = try sequencer.replace(other, at: wall, into: &batch).get()
        for next in [otherDraft, draft()] { _ = sequencer.publish(next, at: wall, into: &batch) }
        #expect(batch.compactMap(\.record.message?.offset) == [1, 1, 2, 1, 3])
        _ = sequencer.admit(message(1, position: 0), at: wall, into: &batch)
        let (ours, theirs) = (Partition(origin: own, generation: 1), Partition(origin: peer, generation: 1))
        #expect(sequencer.heads(of: topic).offsets == [ours: 3, theirs: 1])
        #expect(sequencer.highWatermark(of: topic, ours) == 3)
    }

    @Test("refuses a publish to a topic nobody created")
    func unknownTopic() {
        var sequencer = Sequencer(start: SequencerStart(origin: own))
        var batch: [Sequenced] = []
        let outcome1 = sequencer.publish(draft(), at: wall, into: &batch)
        #expect(outcome1 == .failure(.topicUnknown))
        #expect(batch.isEmpty)
    }

    @Test("answers a duplicate with the first message's receipt, and writes nothing")
    func repeats() throws {
        var (sequencer, batch) = try sequencer()
        let first = try sequencer.publish(draft("a"), at: wall, into: &batch).get()
        let count = batch.count
        let again = try sequencer.publish(draft("a"), at: wall, into: &batch).get()
        #expect(batch.count == count)
        #expect(again.isRepeat && again.offset == first.offset && again.sequence == first.sequence)
        let later = WallTime(milliseconds: wall.milliseconds + 300_002)
        let new = try sequencer.publish(draft("a"), at: later, into: &batch).get()
        #expect(!new.isRepeat)
    }

    @Test("writes its own undelivered copy of a peer's message if the publisher waits for `replicated`")
    func ownDuplicate() throws {
        var (sequencer, batch) = try sequencer()
        let outcome2 = sequencer.admit(message(1, position: 1, id: "a"), at: wall, into: &batch)
        #expect(outcome2 == .taken)
        let count = batch.count
        let receipt = try sequencer.publish(draft("a", needsOwnRecord: true), at: wall, into: &batch).get()
        #expect(receipt.partition.origin == peer && receipt.offset == 1 && receipt.isRepeat)
        #expect(batch.count == count + 1)
        #expect(batch.last?.isSilent == true && batch.last?.record.origin == own)
        #expect(receipt.sequence == batch.last?.sequence)
        let again = try sequencer.publish(draft("a", needsOwnRecord: true), at: wall, into: &batch).get()
        #expect(batch.count == count + 1 && again.sequence == receipt.sequence)
    }

    @Test("accepts a peer's records only in order, and only after the system records that they depend on")
    func order() throws {
        var (sequencer, batch) = try sequencer()
        let outcome3 = sequencer.admit(message(2, position: 2), at: wall, into: &batch)
        #expect(outcome3 == .early)
        let outcome4 = sequencer.admit(message(1, position: 1, seen: 1), at: wall, into: &batch)
        #expect(outcome4 == .early)
        let outcome5 = sequencer.skip(AbsentRange(origin: peer, slot: .system, from: 1, to: 1))
        #expect(outcome5)
        let outcome6 = sequencer.admit(message(1, position: 1, seen: 1), at: wall, into: &batch)
        #expect(outcome6 == .taken)
        let outcome7 = sequencer.admit(message(1, position: 1, seen: 1), at: wall, into: &batch)
        #expect(outcome7 == .known)
        let outcome8 = sequencer.admit(message(2, position: 2), at: wall, into: &batch)
        #expect(outcome8 == .taken)
        #expect(sequencer.heads(of: topic)[Partition(origin: peer, generation: 1)] == 2)
    }

    @Test("skips a range of absent records only if no records are missing before the range")
    func absence() throws {
        var (sequencer, _) = try sequencer()
        let slot = Slot(of: topic)
        let outcome9 = sequencer.skip(AbsentRange(origin: peer, slot: slot, from: 3, to: 5))
        #expect(outcome9 == false)
        let outcome10 = sequencer.skip(AbsentRange(origin: peer, slot: slot, from: 1, to: 5))
        #expect(outcome10)
        #expect(sequencer.vector[peer, slot] == 5)
        let outcome11 = sequencer.skip(AbsentRange(origin: own, slot: .system, from: 1, to: 9))
        #expect(outcome11 == false)
    }

    @Test("refuses to change or delete a topic whose permissions have changed since they were checked")
    func stalePermissions() throws {
        var (sequencer, batch) = try sequencer()
        let known = sequencer.registry.topic(topic)
        let retention = Retention(messages: 1)
        _ = try sequencer.change(topic, retention: retention, permission: nil, at: wall, into: &batch).get()
        _ = try sequencer.change(
            topic, retention: nil, permission: .ownerOnly, authorizedBy: known, at: wall, into: &batch
        ).get()
        let change = sequencer.change(
            topic, retention: nil, permission: .standard, authorizedBy: known, at: wall, into: &batch)
        let deletion = sequencer.destroy(topic, authorizedBy: known, at: wall, into: &batch)
        #expect(change == .failure(.topicChanged) && deletion == .failure(.topicChanged))
        #expect(
            sequencer.registry.topic(topic)?.settings == TopicSettings(retention: retention, permission: .ownerOnly))
    }

    @Test("does not deliver a duplicate, unless it belongs to a later generation")
    func silence() throws {
        var (sequencer, batch) = try sequencer()
        _ = try sequencer.publish(draft("a"), at: wall, into: &batch).get()
        _ = sequencer.admit(message(1, position: 1, id: "a"), at: wall, into: &batch)
        #expect(batch.last?.isSilent == true)
        _ = try sequencer.destroy(topic, at: wall, into: &batch).get()
        _ = try sequencer.create(
            topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
            into: &batch
        ).get()
        _ = sequencer.admit(message(1, position: 2, id: "a", generation: 2), at: wall, into: &batch)
        #expect(batch.last?.record.message?.generation == 2 && batch.last?.isSilent == false)
    }

    @Test("reports a gap in a memory topic's partition, and accepts its messages only in order")
    func raisedHead() throws {
        var (sequencer, batch) = try sequencer(.memory)
        let partition = Partition(origin: peer, generation: 1)
        sequencer.raiseHead(of: topic, partition, to: 4, into: &batch)
        #expect(batch.last?.isLost == true && batch.last?.record.message?.offset == 4)
        let count = batch.count
        sequencer.raiseHead(of: topic, partition, to: 3, into: &batch)
        #expect(batch.count == count)
        let outcome12 = sequencer.admit(message(4, position: 0), at: wall, into: &batch)
        #expect(outcome12 == .known)
        let early = sequencer.admit(message(6, position: 0), at: wall, into: &batch)
        #expect(early == .early && sequencer.highWatermark(of: topic, partition) == 4)
        let outcome13 = sequencer.admit(message(5, position: 0), at: wall, into: &batch)
        #expect(outcome13 == .taken)
    }

    @Test("reports the last offsets of messages that arrived before their topic's creation")
    func overtaken() throws {
        var sequencer = Sequencer(start: SequencerStart(origin: own))
        var batch: [Sequenced] = []
        let outcome14 = sequencer.admit(message(1, position: 1), at: wall, into: &batch)
        #expect(outcome14 == .taken)
        let third = Origin(node: NodeID(rawValue: 3), epoch: Epoch(rawValue: 30))
        let creation = Record(
            origin: third, slot: .system, position: 1, time: HybridTime(milliseconds: 1), seen: 0,
            body: .topic(
                .created(
                    topic, generation: 1, kind: .stream, durability: .disk, owner: "", groups: [],
                    settings: TopicSettings())))
        let outcome15 = sequencer.admit(creation, at: wall, into: &batch)
        #expect(outcome15 == .taken)
        #expect(batch.last?.transition?.heads == Cursor([Partition(origin: peer, generation: 1): 1]))
    }
}

@Suite("A sequencer's duplicate detection")
struct MessageIDTests {
    private let topic: TopicName
    private let own = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 10))
    private let peer = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 20))
    private let start: Int64 = 10_000_000
    private let hour: Int64 = 3_600_000

    init() throws {
        topic = try TopicName("news")
    }

    private func wall(_ milliseconds: Int64) -> WallTime { WallTime(milliseconds: start + milliseconds) }

    private func draft(_ id: String, needsOwnRecord: Bool = false) -> Draft {
        Draft(
            topic: topic, event: "new-message", key: nil, publisher: "ada", source: "s", messageID: id, timeToLive: nil,
            payload: [49], needsOwnRecord: needsOwnRecord)
    }

    private func sequencer(_ settings: SequencerSettings = SequencerSettings()) throws -> Sequencer {
        var sequencer = Sequencer(start: SequencerStart(origin: own), settings: settings)
        var batch: [Sequenced] = []
        _ = try sequencer.create(
            topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall(0),
            into: &batch
        ).get()
        return sequencer
    }

    /// A message of a peer whose clock is ahead by this many milliseconds.
    private func message(_ position: UInt64, id: String, ahead: Int64) -> Record {
        Record(
            origin: peer, slot: Slot(of: topic), position: position,
            time: HybridTime(milliseconds: UInt64(start + ahead), counter: UInt16(position)), seen: 0,
            body: .message(
                Message(
                    topic: topic, generation: 1, offset: position, event: "new-message", key: nil, publisher: "ada",
                    source: "p", messageID: id, expiry: nil, payload: [49])))
    }

    private func isRepeat(_ id: String, in sequencer: inout Sequencer, at wall: WallTime) throws -> Bool {
        var batch: [Sequenced] = []
        return try sequencer.publish(draft(id), at: wall, into: &batch).get().isRepeat
    }

    @Test("forgets no message because a peer's clock is an hour ahead")
    func farAhead() throws {
        var sequencer = try sequencer()
        var batch: [Sequenced] = []
        _ = try sequencer.publish(draft("a"), at: wall(0), into: &batch).get()
        #expect(sequencer.admit(message(1, id: "b", ahead: hour), at: wall(10), into: &batch) == .taken)
        #expect(try isRepeat("a", in: &sequencer, at: wall(20)))
    }

    @Test("recognizes a duplicate of a message from a peer whose clock is an hour ahead")
    func farAheadRepeat() throws {
        var sequencer = try sequencer()
        var batch: [Sequenced] = []
        #expect(sequencer.admit(message(1, id: "b", ahead: hour), at: wall(10), into: &batch) == .taken)
        #expect(try isRepeat("b", in: &sequencer, at: wall(20)))
        #expect(try !isRepeat("b", in: &sequencer, at: wall(301_000)))
    }

    @Test("does not confuse an old message that arrives late with a new one")
    func late() throws {
        var sequencer = try sequencer()
        var batch: [Sequenced] = []
        #expect(sequencer.admit(message(1, id: "b", ahead: -hour), at: wall(10), into: &batch) == .taken)
        #expect(sequencer.recentCount == 0)
        #expect(try !isRepeat("b", in: &sequencer, at: wall(20)))
    }

    @Test("recognizes a duplicate when its own clock is an hour ahead", arguments: [false, true])
    func ownClockAhead(needsOwnRecord: Bool) throws {
        var sequencer = try sequencer()
        var batch: [Sequenced] = []
        sequencer.learn(wall(10 - hour), of: peer.node, at: wall(10))
        #expect(sequencer.admit(message(1, id: "b", ahead: 10 - hour), at: wall(10), into: &batch) == .taken)
        batch.removeAll()
        let receipt = try sequencer.publish(draft("b", needsOwnRecord: needsOwnRecord), at: wall(20), into: &batch)
            .get()
        #expect(receipt.isRepeat)
        // The copy has almost the same time as the original, so that all nodes recognize the duplicate.
        #expect(batch.map(\.record.time.wall) == (needsOwnRecord ? [wall(10 - hour)] : []))
        #expect(try !isRepeat("b", in: &sequencer, at: wall(400_000)))
    }

    @Test("remembers a limited number of messages, and reports how far back they reach")
    func bound() throws {
        var settings = SequencerSettings()
        settings.capacity = 3
        var sequencer = try sequencer(settings)
        #expect(sequencer.recentWindow == .seconds(300))
        for number in 1...5 as ClosedRange<Int64> {
            _ = try isRepeat("\(number)", in: &sequencer, at: wall(number * 1_000))
        }
        #expect(sequencer.recentCount == 3)
        #expect(sequencer.recentWindow == .seconds(3))
        #expect(try isRepeat("3", in: &sequencer, at: wall(6_000)))
        #expect(try !isRepeat("2", in: &sequencer, at: wall(6_000)))
    }

    @Test("counts an id towards its limit again when the id is reused in a new topic with the same name")
    func reusedID() throws {
        var settings = SequencerSettings()
        settings.capacity = 3
        var (sequencer, batch) = (try sequencer(settings), [Sequenced]())
        for number in 1...5 as ClosedRange<Int64> {
            let now = wall(number * 1_000)
            _ = try sequencer.destroy(topic, at: now, into: &batch).get()
            _ = try sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: now,
                into: &batch
            ).get()
            #expect(try !isRepeat("same", in: &sequencer, at: now))
        }
        #expect(sequencer.recentWindow == .seconds(3))
        #expect(try isRepeat("same", in: &sequencer, at: wall(6_000)))
    }

    /// Publishes a message. Returns whether the sequencer recognized a duplicate.
    private func isRepeat(
        _ id: String, _ payload: String, by publisher: String, from source: String, in sequencer: inout Sequencer
    ) throws -> Bool {
        var batch: [Sequenced] = []
        let draft = Draft(
            topic: topic, event: "new-message", key: nil, publisher: publisher, source: source, messageID: id,
            timeToLive: nil, payload: Array(payload.utf8))
        return try sequencer.publish(draft, at: wall(0), into: &batch).get().isRepeat
    }

    @Test("keeps all messages of two connections that both start their message ids at 1", arguments: ["", "ada"])
    func counters(publisher: String) throws {
        var sequencer = try sequencer()
        for id in ["1", "2", "3"] {
            for source in ["s1", "s2"] {
                #expect(try !isRepeat(id, "\(id) of \(source)", by: publisher, from: source, in: &sequencer))
            }
        }
    }

    @Test("recognizes a message that its publisher sends again on another connection", arguments: ["", "ada"])
    func anotherConnection(publisher: String) throws {
        var sequencer = try sequencer()
        #expect(try !isRepeat("1", "a", by: publisher, from: "s1", in: &sequencer))
        #expect(try isRepeat("1", "a", by: publisher, from: "s2", in: &sequencer))
        #expect(try !isRepeat("1", "a", by: "bob", from: "s3", in: &sequencer))
    }

    @Test("compares only the ids of messages that nodes publish themselves")
    func ownMessages() throws {
        var sequencer = try sequencer()
        #expect(try !isRepeat("beat@1", "a", by: "$schedule", from: "s1", in: &sequencer))
        #expect(try isRepeat("beat@1", "b", by: "$schedule", from: "s2", in: &sequencer))
        #expect(try !isRepeat("g/1", "a", by: "", from: "", in: &sequencer))
        #expect(try isRepeat("g/1", "b", by: "", from: "", in: &sequencer))
    }

    @Test("starts with the log's messages, even if some have times in the future")
    func restart() throws {
        func recent(_ id: String, _ milliseconds: Int64) -> RecentMessage {
            RecentMessage(
                key: draft(id).repeatKey!, partition: Partition(origin: peer, generation: 1), offset: 1,
                time: HybridTime(milliseconds: UInt64(start + milliseconds)))
        }
        var recovered = Recovered()
        recovered.registry = try sequencer().registry
        recovered.recent = [recent("a", 0), recent("ahead", hour), recent("b", 1_000)]
        recovered.lastTimes = [peer.node: HybridTime(milliseconds: UInt64(start + hour))]
        var sequencer = Sequencer(start: SequencerStart(origin: own, recovered: recovered))
        for id in ["a", "b", "ahead"] {
            let isKnown = try isRepeat(id, in: &sequencer, at: wall(2_000))
            #expect(isKnown, "\(id)")
        }
        var batch: [Sequenced] = []
        let receipt = try sequencer.publish(draft("new"), at: wall(2_001), into: &batch).get()
        #expect(receipt.time.wall == wall(2_001), "a peer's time from the future must not become this node's")
    }
}
