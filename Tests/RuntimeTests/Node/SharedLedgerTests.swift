import Broker
import Journal
import Model
import Runtime
import Synchronization
import Testing

@Suite("The shared ledger")
struct SharedLedgerTests {
    @Test("defers waking the log thread to the end of the loop iteration if nobody waits for the records")
    func deferredWakeup() throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let wakeups = Mutex<[Bool]>([])
        let shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 1, clock: { WallTime(milliseconds: 1) },
            queues: WakeupRecorder { deferred in wakeups.withLock { $0.append(deferred) } })
        let ledger = LoopLedger(shared: shared, loop: 0)
        let topic = try TopicName("news")
        _ = try ledger.createTopic(
            TopicCreation(
                name: topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings())
        ).get()
        func draft(isAwaited: Bool) -> Draft {
            Draft(
                topic: topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
                payload: [49], isAwaited: isAwaited)
        }
        ledger.endTurn()
        #expect(wakeups.withLock { $0 } == [false], "creating the topic wakes the log thread at once")
        _ = ledger.publish([draft(isAwaited: false)])
        #expect(wakeups.withLock { $0 } == [false, true])
        ledger.endTurn()
        ledger.endTurn()
        #expect(wakeups.withLock { $0 } == [false, true, false], "once, at the end of the turn")
        _ = ledger.publish([draft(isAwaited: false), draft(isAwaited: true)])
        ledger.endTurn()
        #expect(wakeups.withLock { $0 } == [false, true, false, false], "somebody waits for one of them")
    }

    @Test("reports a backlog while many changes to topics wait for a loop with many wildcards")
    func topicChangeBacklog() throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 2, clock: { WallTime(milliseconds: 1) },
            queues: WakeupRecorder { _ in })
        let (fast, slow) = (LoopLedger(shared: shared, loop: 0), LoopLedger(shared: shared, loop: 1))
        func create(_ numbers: Range<Int>) throws {
            for number in numbers {
                let creation = TopicCreation(
                    name: try TopicName("rooms/\(number)"), kind: .stream, durability: .disk, owner: "", groups: [],
                    settings: TopicSettings())
                _ = try fast.createTopic(creation).get()
            }
        }
        slow.setWildcardCount(512)
        try create(0..<16)
        #expect(!fast.hasTopicChangeBacklog)
        try create(16..<18)
        #expect(fast.hasTopicChangeBacklog)
        _ = slow.drainMailbox(atMost: 1)
        #expect(fast.hasTopicChangeBacklog)
        _ = slow.drainMailbox(atMost: 1)
        #expect(!fast.hasTopicChangeBacklog)
        _ = slow.drainMailbox()
        slow.setWildcardCount(1_000_000)
        try create(18..<21)
        #expect(!fast.hasTopicChangeBacklog)
    }

    @Test("empties a topic on a full disk, but not on a broken one", arguments: [true, false])
    func replacement(isFull: Bool) throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 1, clock: { WallTime(milliseconds: 1) },
            queues: WakeupRecorder { _ in })
        let ledger = LoopLedger(shared: shared, loop: 0)
        let creation = TopicCreation(
            name: try TopicName("news"), kind: .stream, durability: .disk, owner: "", groups: [],
            settings: TopicSettings())
        let topic = try ledger.createTopic(creation).get().definition
        shared.setDiskProblem("the disk cannot be written", allowsDeletions: isFull)
        let successor = try? ledger.replaceTopic(topic).get().definition
        #expect(successor?.generation == (isFull ? 2 : nil))
    }

    @Test("limits the changes to each owner's topics while the disk is full")
    func changesOnFullDisk() throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 1, clock: { WallTime(milliseconds: 1) },
            queues: WakeupRecorder { _ in })
        let ledger = LoopLedger(shared: shared, loop: 0)
        let (ann, bob) = (try TopicName("ann"), try TopicName("bob"))
        for name in [ann, bob] {
            let creation = TopicCreation(
                name: name, kind: .stream, durability: .disk, owner: name.text, groups: [], settings: TopicSettings())
            _ = try ledger.createTopic(creation).get()
        }
        func acceptedChanges(of name: TopicName, isByOwner: Bool) -> Int {
            var count = 0
            for _ in 0..<1_100 {
                let result = ledger.changeTopic(
                    name, retention: Retention(messages: 1), permission: nil, authorizedBy: nil,
                    isByOwnerOrAdmin: isByOwner)
                if case .success = result { count += 1 }
                _ = ledger.drainMailbox()
            }
            return count
        }
        shared.setDiskProblem("the disk is full", allowsDeletions: true)
        #expect(acceptedChanges(of: ann, isByOwner: false) == 1_000)
        #expect(acceptedChanges(of: ann, isByOwner: true) == 1_000)
        #expect(acceptedChanges(of: bob, isByOwner: true) == 1_000)
        _ = try ledger.destroyTopic(bob, authorizedBy: nil).get()
        shared.setDiskProblem(nil)
        #expect(acceptedChanges(of: ann, isByOwner: true) == 1_100)
        shared.setDiskProblem("the disk is full", allowsDeletions: true)
        #expect(acceptedChanges(of: ann, isByOwner: true) == 1_000)
    }

    @Test("refuses publishes while a loop is too far behind, and accepts them again afterwards")
    func behind() throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 2, clock: { WallTime(milliseconds: 1) },
            queues: WakeupRecorder { _ in })
        let (fast, slow) = (LoopLedger(shared: shared, loop: 0), LoopLedger(shared: shared, loop: 1))
        let topic = try TopicName("news")
        let creation = TopicCreation(
            name: topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings())
        _ = try fast.createTopic(creation).get()
        let draft = Draft(
            topic: topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: [UInt8](repeating: 49, count: 1 << 20))
        var published = 0
        var refusal: Refusal?
        while refusal == nil, published < 1_000 {
            #expect(fast.hasWriteBacklog == (32..<64).contains(published))
            switch fast.publish([draft])[0] {
            case .success: published += 1
            case .failure(let refused): refusal = refused
            }
            _ = fast.drainMailbox()
        }
        #expect(published == 64)
        let sentence = "too many messages wait to be delivered on this node: try again soon"
        #expect(try #require(refusal).sentence.contains(sentence))
        #expect(shared.unavailableReason == sentence)
        #expect(slow.drainMailbox(atMost: 512).batch.count == published + 1)
        #expect(throws: Never.self) { try fast.publish([draft])[0].get() }
    }
}

/// Discards records. For each wakeup, reports whether waking the log thread is deferred.
private struct WakeupRecorder: RecordQueues {
    let woken: @Sendable (_ defersLog: Bool) -> Void
    let unavailableReason: String? = nil

    func enqueue(_ batch: [Sequenced]) {}

    func wakeReaders(defersLog: Bool) { woken(defersLog) }
}
