import Clustering
import Model
import Testing

/// The body of a frame with one peer message.
private func body(_ text: String = "x", _ returnPolicy: ReturnPolicy = .never) -> FrameBody {
    var body = FrameBody(version: WireVersions.spoken.highest, frameLimit: 1 << 21)
    body.append(Envelope(to: NodeID(rawValue: 2), loop: 0, from: 0, returnPolicy: returnPolicy, Array(text.utf8)))
    return body
}

@Suite("The sending window of a lane")
struct SendWindowTests {
    private func window(frames: Int) -> SendWindow {
        var window = SendWindow(at: .zero)
        for number in 0..<frames { _ = window.append(body(), ownThrough: UInt64(number) + 10, presence: 0, at: .zero) }
        return window
    }

    @Test("has room again when the peer has received its frames")
    func room() {
        var window = window(frames: 3)
        let bytes = window.unreceivedBytes
        #expect(window.room(bytes: bytes + 1, frames: 4) == 1 && window.room(bytes: bytes + 1, frames: 3) == 0)
        _ = window.acknowledge(received: 3, durable: 0, at: .zero)
        #expect(window.unreceivedBytes == 0 && window.room(bytes: bytes + 1, frames: 4) == bytes + 1)
        window.credit = LaneFrame.pauseCredit
        #expect(window.room(bytes: bytes, frames: 4) == 0)
        window.credit = 2
        #expect(window.room(bytes: bytes, frames: 4) == 2)
    }

    @Test("resends everything from the first missing frame, but only that frame if the peer is silent")
    func resend() {
        var window = window(frames: 3)
        _ = window.acknowledge(received: 1, durable: 0, at: .zero)
        func numbers(_ seconds: Int, isPeerSilent: Bool) -> [UInt64] {
            window.framesToResend(after: .seconds(1), isPeerSilent: isPeerSilent, at: .zero + .seconds(seconds))
                .map(\.sequence)
        }
        #expect(numbers(0, isPeerSilent: false).isEmpty)
        #expect(numbers(1, isPeerSilent: false) == [2, 3] && numbers(1, isPeerSilent: false).isEmpty)
        #expect(numbers(2, isPeerSilent: true) == [2])
        #expect(window.silence(at: .zero + .seconds(2)) == .seconds(2))
    }

    @Test("resends a long backlog only once the peer has shown that it lacks it", arguments: [true, false])
    func longBacklog(wasLost: Bool) {
        var window = window(frames: 1_000)
        func count(_ seconds: Int) -> Int {
            window.framesToResend(after: .seconds(1), isPeerSilent: false, at: .zero + .seconds(seconds)).count
        }
        #expect([count(1), count(2), count(2)] == [256, 256, 0])
        _ = window.acknowledge(received: wasLost ? 256 : 300, durable: 0, at: .zero + .seconds(2))
        #expect([count(2), count(2)] == [wasLost ? 744 : 0, 0])
    }

    @Test("counts this node's records as durable when the peer has synced them, and ignores invalid acknowledgements")
    func durable() {
        var window = window(frames: 3)
        _ = window.acknowledge(received: 4, durable: 4, at: .zero)
        _ = window.acknowledge(received: 1, durable: 2, at: .zero)
        #expect(window.ownDurable == 0 && !window.isReceived(1))
        _ = window.acknowledge(received: 3, durable: 2, at: .zero)
        #expect(window.ownDurable == 11 && window.isReceived(3))
        window.restart(ownDurable: 5)
        _ = window.acknowledge(received: 3, durable: 3, at: .zero)
        #expect(window.ownDurable == 5)
        window.passedOver(through: 9)
        #expect(window.ownDurable == 9)
    }

    @Test("returns undelivered peer messages to the senders that asked for that")
    func removeReturnable() {
        var window = SendWindow(at: .zero)
        for (text, returnPolicy) in [("a", .unconfirmed), ("b", .unconfirmed), ("c", .never)]
            as [(String, ReturnPolicy)]
        {
            _ = window.append(body(text, returnPolicy), ownThrough: 0, presence: 0, at: .zero)
        }
        _ = window.acknowledge(received: 1, durable: 0, at: .zero)
        #expect(window.returnUndeliverable().map { String(decoding: $0.bytes, as: UTF8.self) } == ["b"])
        #expect(window.returnUndeliverable().isEmpty && window.unreceivedBytes == body("c").bytes.count)
    }
}

@Suite("The receiving window of a lane")
struct ReceiveWindowTests {
    @Test("accepts frames in order, each once, and acknowledges all of them")
    func order() {
        var window = ReceiveWindow()
        #expect(!window.owesAcknowledgement)
        #expect(window.accept(1) && !window.accept(1) && !window.accept(3) && window.accept(2))
        #expect(window.received == 2 && window.owesAcknowledgement)
        window.acknowledged()
        #expect(!window.owesAcknowledgement)
    }

    @Test("counts a frame as durable when all its records are synced, including those first refused as out of order")
    func durable() {
        var window = ReceiveWindow()
        _ = window.accept(1)
        window.awaitSync(of: 5, early: [:])
        _ = window.accept(2)
        window.awaitSync(of: 0, early: [.system: 7])
        window.synced(through: 4) { _ in 9 }
        #expect(window.durable == 0)
        window.synced(through: 5) { _ in 6 }
        #expect(window.durable == 1 && window.unsyncedCount == 1)
        window.synced(through: 5) { _ in 7 }
        #expect(window.durable == 2 && window.unsyncedCount == 0)
    }
}

@Suite("Log reads for a peer")
struct PeerReadsTests {
    private let origin = Origin(node: NodeID(rawValue: 3), epoch: Epoch(rawValue: 300))
    private let none = [UInt64](repeating: 0, count: Slot.count)

    private func chunk(next: UInt64, isAtEnd: Bool) -> JournalChunk {
        JournalChunk(
            items: [.absent(AbsentRange(origin: origin, slot: .system, from: 1, to: 4))], next: next, isAtEnd: isAtEnd,
            needsSnapshot: false)
    }

    @Test("continue until the log has no more of the requested records")
    func pull() throws {
        var reads = PeerReads()
        reads.pull(origin, after: none, limit: 1)
        reads.pull(Origin(node: origin.node, epoch: Epoch(rawValue: 301)), after: none, limit: 1)
        #expect(reads.nextPull(byteLimit: 1)?.from == 0 && reads.nextPull(byteLimit: 1) == nil)
        #expect(reads.makeItems(chunk(next: 9, isAtEnd: false), of: origin)?.count == 1)
        let next = reads.nextPull(byteLimit: 1)
        let read = try #require(next)
        #expect(read.from == 9 && read.after[Int(Slot.system.index)] == 4)
        reads.pullFailed(origin)
        #expect(reads.nextPull(byteLimit: 1)?.from == 9)
        #expect(reads.makeItems(chunk(next: 12, isAtEnd: true), of: origin)?.count == 2)
        #expect(
            reads.nextPull(byteLimit: 1) == nil && reads.makeItems(chunk(next: 12, isAtEnd: true), of: origin) == nil)
    }

    @Test("do not answer a new repair request with the late result for the previous one")
    func replacedRepair() {
        var reads = PeerReads()
        reads.repair(AbsentRange(origin: origin, slot: .system, from: 7, to: 8))
        _ = reads.nextRepair(byteLimit: 1)
        let run = AbsentRange(origin: origin, slot: .system, from: 2, to: 3)
        reads.repair(run)
        #expect(reads.nextRepair(byteLimit: 1) == nil)
        #expect(reads.makeRepairItems(chunk(next: 9, isAtEnd: true))?.isEmpty == true)
        let read = reads.nextRepair(byteLimit: 1)
        #expect(read?.run == run && read?.from == 0)
    }

    @Test("return only the range that the peer has lost, and mark the end of the answer")
    func repair() throws {
        var reads = PeerReads()
        let run = AbsentRange(origin: origin, slot: .system, from: 2, to: 3)
        reads.repair(run)
        #expect(reads.makeRepairItems(chunk(next: 9, isAtEnd: true)) == nil)
        #expect(reads.nextRepair(byteLimit: 1)?.run == run)
        let answer = reads.makeRepairItems(chunk(next: 9, isAtEnd: true))
        let items = try #require(answer)
        guard items.count == 1, case .repaired(run) = items[0] else {
            Issue.record("\(items)")
            return
        }
    }
}

@Suite("Filter announcements to a peer")
struct AnnouncementProgressTests {
    private func takeInterest(_ told: inout AnnouncementProgress, _ interests: InterestAnnouncements) -> [LaneItem] {
        _ = told.drainItems(for: NodeID(rawValue: 2), vector: VersionVector(), subscribers: [:])
        return told.drainInterest(interests).map { Array($0.parts) } ?? []
    }

    @Test("combine all pending changes into one, and start over if the peer has dropped the filters")
    func interest() throws {
        var (told, interests) = (AnnouncementProgress(), InterestAnnouncements())
        #expect(takeInterest(&told, interests).count == 1)
        for (added, removed) in [(["a"], []), (["b"], ["a"])] as [([String], [String])] {
            let request = InterestChange(
                loop: 0, id: 0, added: try added.map { try TopicFilter($0) },
                removed: try removed.map { try TopicFilter($0) })
            if let change = interests.apply([request]) { told.announce(change) }
        }
        let items = takeInterest(&told, interests)
        guard items.count == 1, case .interest(_, interests.version, let added, let removed) = items[0] else {
            Issue.record("\(items)")
            return
        }
        #expect(added.map(\.text) == ["b"] && removed.isEmpty)
        var window = SendWindow(at: .zero)
        told.sent(items[0], in: window.nextSequence)
        _ = window.append(body(), ownThrough: 0, presence: 0, at: .zero)
        told.compare(interest: 0, presence: nil, in: window, interval: .seconds(1), at: .zero)
        #expect(!told.isPending)
        _ = window.acknowledge(received: 1, durable: 0, at: .zero)
        told.compare(interest: 0, presence: nil, in: window, interval: .seconds(1), at: .zero)
        #expect(told.isPending)
    }
}

@Suite("The push of a node's own records")
struct RecordPushTests {
    @Test("starts no new read while a read from before its restart is still running")
    func restartDuringRead() {
        let own = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let tail = RecordTail(limit: 1, coveredFrom: 100, positions: [UInt64](repeating: 1, count: Slot.count))
        var push = RecordPush()
        _ = push.start(from: VersionVector(), of: own, tail: tail)
        let first = push.nextRead(of: own, byteLimit: 1, at: .zero)
        _ = push.start(from: VersionVector(), of: own, tail: tail)
        let early = push.nextRead(of: own, byteLimit: 1, at: .zero)
        let isUsed = push.prepare(JournalChunk(next: 50), registry: { Registry() }, tail: tail, pause: .zero, at: .zero)
        let second = push.nextRead(of: own, byteLimit: 1, at: .zero)
        #expect(first != nil)
        #expect(early == nil)
        #expect(!isUsed)
        #expect(second?.from == 0)
    }
}

@Suite("The queue of messages for a peer")
struct EnvelopeQueueTests {
    private func envelope(bytes: Int, _ returnPolicy: ReturnPolicy = .never) -> Envelope {
        let payload = [UInt8](repeating: 1, count: bytes)
        return Envelope(to: NodeID(rawValue: 2), loop: 0, from: 0, returnPolicy: returnPolicy, payload)
    }

    @Test("refuses a message that would exceed its limit, until its messages have moved into a frame")
    func limit() {
        var queue = EnvelopeQueue()
        let accepted = [6, 5, 4, 1].map { queue.append(envelope(bytes: $0), limit: 10) }
        #expect(accepted == [true, false, true, false])
        var frame = FrameBody(version: WireVersions.spoken.highest, frameLimit: 1 << 21)
        queue.fill(&frame, at: .zero)
        let hasRoom = queue.append(envelope(bytes: 10), limit: 10)
        #expect(hasRoom && !frame.isEmpty)
    }

    @Test("gives back only the messages that may return to their senders, and frees their room")
    func returnable() {
        var queue = EnvelopeQueue()
        let envelopes = [envelope(bytes: 2, .unsent), envelope(bytes: 3), envelope(bytes: 5, .unconfirmed)]
        for envelope in envelopes { _ = queue.append(envelope, limit: 10) }
        let returned = queue.removeReturnable()
        #expect(returned == [envelopes[0], envelopes[2]])
        let accepted = [8, 7].map { queue.append(envelope(bytes: $0), limit: 10) }
        #expect(accepted == [false, true])
    }
}

@Suite("The comparison of digests")
struct DigestComparisonTests {
    @Test("remembers since when a peer has agreed on one digest, and forgets it when the peer differs")
    func agreement() {
        var digests = DigestComparison()
        func compare(_ digest: UInt64, with own: UInt64, second: Int) -> Bool {
            digests.compare(digest, with: own, at: .zero + .seconds(second))
        }
        #expect(compare(7, with: 7, second: 1) && compare(7, with: 7, second: 2))
        #expect(digests.agreement?.since == MonotonicTime.zero + .seconds(1))
        #expect(digests.lastEqual == MonotonicTime.zero + .seconds(2))
        #expect(compare(8, with: 8, second: 3))
        #expect(digests.agreement?.since == MonotonicTime.zero + .seconds(3))
        #expect(!compare(9, with: 8, second: 4))
        #expect(digests.agreement == nil && digests.lastEqual == nil)
    }
}

@Suite("The subscribed filters of a peer")
struct PeerInterestTests {
    @Test("change only when an update is committed")
    func versions() throws {
        let (rooms, news) = (try TopicFilter("rooms/#"), try TopicFilter("news"))
        let lobby = try TopicName("rooms/lobby")
        var interest = PeerInterest()
        func wantsLobby() -> Bool { interest.wants(lobby) }
        #expect(!wantsLobby())
        interest.stage(rooms)
        #expect(!wantsLobby() && !interest.contains(rooms))
        interest.commit(version: 1, removing: [])
        #expect(wantsLobby())
        interest.stage(news)
        interest.commit(version: 2, removing: [rooms])
        #expect(!wantsLobby() && interest.contains(news) && interest.version == 2)
        interest.purgeNext()
        #expect(!interest.needsPurge && !interest.contains(rooms))
    }
}

@Suite("The watch over lanes")
struct LaneWatchTests {
    private let peer = NodeID(rawValue: 2)

    private func observe(_ watch: inout LaneWatch, isUp: Bool, seconds: [Int]) -> [LaneWatch.Finding?] {
        seconds.map { watch.observe(peer, isUp: isUp, limit: .seconds(5), at: .zero + .seconds($0)) }
    }

    @Test("reports a long outage and its end once each, and does not report a short outage")
    func outages() {
        var watch = LaneWatch()
        #expect(observe(&watch, isUp: false, seconds: [0, 4]) == [nil, nil])
        #expect(observe(&watch, isUp: true, seconds: [5]) == [nil])
        #expect(observe(&watch, isUp: false, seconds: [6, 10, 11, 12]) == [nil, nil, .down, nil])
        #expect(observe(&watch, isUp: true, seconds: [13, 14]) == [.up, nil])
    }

    @Test("forgets the outage of a member that has died")
    func death() {
        var watch = LaneWatch()
        _ = observe(&watch, isUp: false, seconds: [0, 5])
        watch.keep([peer])
        #expect(watch.isDown(peer))
        watch.keep([])
        #expect(!watch.isDown(peer))
    }
}
