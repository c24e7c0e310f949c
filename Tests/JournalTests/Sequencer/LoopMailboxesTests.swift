import Journal
import Model
import Testing

@Suite("The event loops' mailboxes")
struct LoopMailboxesTests {
    private func records(_ sequences: ClosedRange<UInt64>, payload: Int = 1, to name: String = "news") throws
        -> [Sequenced]
    {
        let topic = try TopicName(name)
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        return sequences.map { sequence in
            let message = Message(
                topic: topic, generation: 1, offset: sequence, event: "e", key: nil, publisher: "", source: "",
                messageID: nil, expiry: nil, payload: [UInt8](repeating: 49, count: payload))
            let record = Record(
                origin: origin, slot: Slot(of: topic), position: sequence, time: .zero, seen: 0,
                body: .message(message))
            return Sequenced(sequence: sequence, record: record)
        }
    }

    @Test(
        "are emptied in slices, in order and without duplicates, while more records arrive",
        arguments: [1, 7, 100, 1_000])
    func slices(count: Int) throws {
        var mailboxes = LoopMailboxes(loops: 2)
        var taken: [UInt64] = []
        var next: UInt64 = 1
        for _ in 0..<20 {
            _ = mailboxes.append(try records(next...next + 49))
            next += 50
            let (batch, hasMore) = mailboxes.drain(0, atMost: count)
            #expect(batch.count <= count)
            taken += batch.map(\.sequence)
            #expect(hasMore == (taken.count < Int(next) - 1))
        }
        taken += mailboxes.drain(0).map(\.sequence)
        #expect(taken == Array(1..<next))
        #expect(mailboxes.drain(1).map(\.sequence) == Array(1..<next), "the other loop's box is its own")
        #expect(mailboxes.drain(0, atMost: count) == ([], false))
    }

    @Test("stop a flood from peers while there is still room for this node's publishers")
    func peerShare() throws {
        let own = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 1))
        var mailboxes = LoopMailboxes(loops: 1, limit: 100_000, own: own)
        _ = mailboxes.append(try records(1...3, payload: 20_000))
        #expect(mailboxes.isFullForPeers && !mailboxes.isFull)
        _ = mailboxes.drain(0, atMost: 1)
        #expect(!mailboxes.isFullForPeers)
    }

    @Test("make peers and heavy publishers wait sooner while the node is short of memory")
    func shortage() throws {
        let own = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 1))
        var mailboxes = LoopMailboxes(loops: 1, limit: 100_000, own: own)
        _ = mailboxes.append(try records(1...1, payload: 20_000))
        #expect(!mailboxes.isFullForPeers && !mailboxes.needsBackpressure)
        mailboxes.isShortOfMemory = true
        #expect(mailboxes.isFullForPeers && mailboxes.needsBackpressure && !mailboxes.isFull)
    }

    @Test("stop publishers at their limit, and peers a quarter above it")
    func givenLimit() throws {
        var mailboxes = LoopMailboxes(loops: 1, limit: 100_000)
        _ = mailboxes.append(try records(1...1, payload: 90_000))
        #expect(!mailboxes.isFull)
        _ = mailboxes.append(try records(2...2, payload: 20_000))
        #expect(mailboxes.isFull && !mailboxes.isFullForPeers)
        _ = mailboxes.append(try records(3...3, payload: 20_000))
        #expect(mailboxes.isFullForPeers)
    }

    @Test("do not wake a loop for messages while its wakeups are suspended")
    func suspends() throws {
        var mailboxes = LoopMailboxes(loops: 2)
        mailboxes.suspendWakeups(of: 0)
        #expect(mailboxes.append(try records(1...2)) == [1])
        #expect(mailboxes.append(try records(3...4)).isEmpty)
        #expect(mailboxes.drain(0, atMost: 10).batch.map(\.sequence) == [1, 2, 3, 4])
        #expect(mailboxes.append(try records(5...5)) == [0], "emptying the mailbox ends the suspension")
    }

    @Test(
        "wake a suspended loop once for a system topic or for many bytes",
        arguments: [("$groups", 1), ("news", 200_000)])
    func endsSuspension(topic: String, payload: Int) throws {
        var mailboxes = LoopMailboxes(loops: 1)
        mailboxes.suspendWakeups(of: 0)
        #expect(mailboxes.append(try records(1...1)).isEmpty)
        #expect(mailboxes.append(try records(2...2, payload: payload, to: topic)) == [0])
        #expect(mailboxes.append(try records(3...3, payload: payload, to: topic)).isEmpty)
    }

    @Test("wake a loop if its mailbox was empty, but not if the mailbox still held records")
    func wakes() throws {
        var mailboxes = LoopMailboxes(loops: 2)
        #expect(mailboxes.append(try records(1...10)) == [0, 1])
        #expect(mailboxes.drain(0, atMost: 9).hasMore)
        #expect(mailboxes.append(try records(11...11)) == [])
        #expect(!mailboxes.drain(0, atMost: 2).hasMore)
        #expect(mailboxes.append(try records(12...12)) == [0])
        _ = mailboxes.drain(1)
        #expect(mailboxes.append(try records(13...13)) == [1])
    }

    @Test("stop the peers while one of them is far over its limit")
    func fullForPeers() throws {
        var mailboxes = LoopMailboxes(loops: 1)
        for sequence: UInt64 in 1...80 { _ = mailboxes.append(try records(sequence...sequence, payload: 1 << 20)) }
        #expect(mailboxes.isFullForPeers)
        _ = mailboxes.drain(0, atMost: 1)
        #expect(!mailboxes.isFullForPeers)
    }

    @Test("are full while one of them is over its limit")
    func full() throws {
        var mailboxes = LoopMailboxes(loops: 2)
        for sequence: UInt64 in 1...64 { _ = mailboxes.append(try records(sequence...sequence, payload: 1 << 20)) }
        #expect(mailboxes.isFull && !mailboxes.isFullForPeers)
        _ = mailboxes.drain(0)
        #expect(mailboxes.isFull)
        _ = mailboxes.drain(1, atMost: 1)
        #expect(!mailboxes.isFull)
    }
}

private func == (left: (batch: [Sequenced], hasMore: Bool), right: ([UInt64], Bool)) -> Bool {
    left.batch.map(\.sequence) == right.0 && left.hasMore == right.1
}
