import Broker
import Model
import Testing

private let key = ConsumerKey.exclusive(user: [1], name: [2])

/// The directories of a cluster, which all know one consumer. Their tables are replicated only on request.
private final class Directories {
    var time = Duration.zero
    /// The consumer that is opened, saved and closed.
    var consumer = key
    /// If true, the messages between the nodes are lost.
    var isPartitioned = false
    /// If true, the messages between the nodes wait until the test delivers them.
    var delaysMessages = false
    /// How far each node's clock is ahead of `time`.
    var clockOffsets: [UInt64: Duration] = [:]
    /// The consumers that were opened and have not been closed by ``closeEvicted()``.
    private(set) var holders: Set<ConsumerID> = []
    private(set) var delayed: [(message: ConsumerMessage, sender: UInt64, receiver: UInt64)] = []
    private var evicted: [(id: ConsumerID, node: UInt64)] = []
    private var directories: [UInt64: ConsumerDirectory] = [:]
    private var ledgers: [UInt64: TestLedger] = [:]
    private var told: [String] = []
    private var openCount = 0

    init(nodes: UInt64, isLoaded: Bool = true) {
        for node in 1...nodes {
            let ledger = TestLedger(home: TestLedger.origin(node))
            ledger.memberCount = Int(nodes)
            ledgers[node] = ledger
            directories[node] = ConsumerDirectory(settings: ShardSettings(), ledger: ledger)
            var peers = Peers()
            _ = peers.update(
                LivingPeers(runs: (1...nodes).filter { $0 != node }.map(TestLedger.origin)), at: Turn().now)
            run(on: node) { $0.peersChanged(peers, &$1) }
            if isLoaded { run(on: node) { $0.load(Topics(), &$1) } }
        }
    }

    /// Gives a directory an input, and delivers the messages that it causes. Returns what the holders were told.
    /// `stored` means that the directory waits for a write to be replicated before it confirms.
    @discardableResult
    func run(on node: UInt64, _ input: (inout ConsumerDirectory, inout Turn) -> Void) -> [String] {
        told = []
        apply(on: node, input)
        return told
    }

    /// Tells the first node that users have joined or left the group ``consumer``.
    func updateUsers(_ users: [String], hasMembers: Bool = true) {
        for user in users { run(on: 1) { $0.updateUser(user, hasMembers: hasMembers, in: consumer, &$1) } }
    }

    @discardableResult
    func open(_ id: ConsumerID, on node: UInt64 = 1, resumes: Bool = true, expiry: Duration = .seconds(60)) -> [String]
    {
        let request = DirectoryMessage.OpenRequest(
            address: address(id, node), account: "alice", isAdmin: false, resumes: resumes, expiry: expiry, will: nil,
            rights: nil)
        openCount += 1
        return run(on: node) { $0.open(consumer, request, &$1) }
    }

    func save(_ id: ConsumerID, progress: UInt8, size: Int = 1) -> [String] {
        let snapshot = ConsumerSnapshot(progress: [UInt8](repeating: progress, count: size))
        return run(on: 1) { $0.save(consumer, address(id, 1), snapshot, &$1) }
    }

    /// Closes the consumer on node 1.
    @discardableResult
    func close(_ id: ConsumerID, progress: UInt8?, size: Int = 1) -> [String] {
        let snapshot = progress.map { ConsumerSnapshot(progress: [UInt8](repeating: $0, count: size)) }
        return run(on: 1) { $0.close(consumer, address(id, 1), snapshot, expiry: nil, keepsWill: false, &$1) }
    }

    /// Closes the consumers that were told to close, as their event loops would.
    func closeEvicted() {
        for (id, node) in exchange(&evicted, with: []) {
            holders.remove(id)
            run(on: node) { $0.close(consumer, address(id, node), nil, expiry: nil, keepsWill: false, &$1) }
        }
    }

    /// Delivers the oldest delayed message from one node to another.
    func deliver(from sender: UInt64, to receiver: UInt64) {
        guard let index = delayed.firstIndex(where: { $0.sender == sender && $0.receiver == receiver }) else { return }
        deliverMessage(delayed.remove(at: index).message, on: receiver)
    }

    /// Gives one node the records that another node has written.
    func replicate(from sender: UInt64, to receiver: UInt64) {
        for item in ledgers[sender]!.records { run(on: receiver) { $0.merge(item, &$1) } }
    }

    /// Drops the oldest delayed message to a node, which must be an inquiry, and reports the loss to its sender.
    func loseInquiry(to receiver: UInt64) throws {
        let (message, sender, _) = delayed.remove(at: try #require(delayed.firstIndex { $0.receiver == receiver }))
        guard case .inquiry(let key, let inquiry, let peer) = message else {
            preconditionFailure("unexpected message: \(message)")
        }
        run(on: sender) { $0.inquiryLost(key, number: inquiry.number, to: peer, &$1) }
    }

    /// Drops all delayed messages without telling their senders.
    func dropDelayed() { delayed = [] }

    /// Delivers messages and closes evicted consumers until nothing is left to do.
    func finish() {
        while !delayed.isEmpty || !evicted.isEmpty {
            if let first = delayed.first { deliver(from: first.sender, to: first.receiver) }
            closeEvicted()
        }
    }

    private func deliverMessage(_ message: ConsumerMessage, on node: UInt64) {
        switch message {
        case .inquiry(let key, let inquiry, _): apply(on: node) { $0.inquired(key, inquiry, &$1) }
        case .answer(let key, let number, let peer, let record, let isTaken):
            apply(on: node) { $0.answered(key, number: number, by: peer, record, isTaken: isTaken, &$1) }
        default: Issue.record("unexpected message: \(message)")
        }
    }

    private func address(_ id: ConsumerID, _ node: UInt64) -> ConsumerAddress {
        ConsumerAddress(origin: TestLedger.origin(node), loop: 0, id: id)
    }

    private func apply(on node: UInt64, _ input: (inout ConsumerDirectory, inout Turn) -> Void) {
        var turn = Turn(after: time + clockOffsets[node, default: .zero])
        // A turn of a real loop continues the numbers of the previous turn. Answers refer to claims by these numbers.
        for _ in 0..<openCount { _ = turn.nextNumber() }
        input(&directories[node]!, &turn)
        let writes = directories[node]!.drainWrites(&turn)
        for (message, receiver, _) in turn.peerMessages {
            switch message {
            case .directory(.granted(let id, _, let snapshot)):
                told.append(snapshot.map { "\(id) resumes \($0.progress)" } ?? "\(id) starts")
                holders.insert(id)
            case .directory(.saved(let id, let refusal)): told.append("\(id) \(refusal == nil ? "ready" : "refused")")
            case .directory(.throttled(let id, _)): told.append("\(id) throttled")
            case .directory(.evicted(let id)):
                told.append("\(id) evicted")
                evicted.append((id, node))
            case .consumer where isPartitioned: break
            case .consumer(let message) where delaysMessages: delayed.append((message, node, receiver))
            case .consumer(let message): deliverMessage(message, on: receiver)
            default: Issue.record("unexpected message: \(message)")
            }
        }
        told += writes.map { _ in "stored" }
    }
}

@Suite("The consumer directory")
struct ConsumerDirectoryTests {
    @Test(
        "puts a deleted state back unless its user is far over the limit",
        arguments: [
            (10_000, 1, true), (10_000, 21_000, true), (10_000, 30_000, false), (1_000, 30_000, true),
            (1_000, 3_000_000, false),
        ] as [(Int, Int, Bool)])
    func restoring(bytes: Int, otherBytes: Int, isRestored: Bool) {
        var settings = ShardSettings()
        settings.consumers.bytes = 40_000
        let ledger = TestLedger(home: TestLedger.origin(1))
        ledger.memberCount = 1
        var directory = ConsumerDirectory(settings: settings, ledger: ledger)
        var turn = Turn()
        directory.load(Topics(), &turn)
        let address = ConsumerAddress(origin: TestLedger.origin(1), loop: 0, id: 1)
        func request(expiry: Int) -> DirectoryMessage.OpenRequest {
            DirectoryMessage.OpenRequest(
                address: address, account: "alice", isAdmin: false, resumes: true, expiry: .seconds(expiry), will: nil,
                rights: nil)
        }
        let other = ConsumerKey.exclusive(user: [1], name: [3])
        let state = ConsumerSnapshot(progress: [UInt8](repeating: 0, count: bytes))
        let otherState = ConsumerSnapshot(progress: [UInt8](repeating: 0, count: otherBytes))
        directory.open(key, request(expiry: 60), &turn)
        directory.close(key, address, state, expiry: nil, keepsWill: false, &turn)
        directory.open(key, request(expiry: 0), &turn)
        directory.open(other, request(expiry: 60), &turn)
        directory.close(other, address, otherState, expiry: nil, keepsWill: false, &turn)
        directory.close(key, address, state, expiry: nil, keepsWill: false, &turn)
        directory.open(key, request(expiry: 60), &turn)
        var resumed: [Bool] = []
        for (message, _, _) in turn.peerMessages {
            if case .directory(.granted(_, _, let snapshot)) = message { resumed.append(snapshot != nil) }
        }
        let expected: [Bool] = [false, true, false, isRestored]
        #expect(resumed == expected)
    }

    @Test("lets small consumers grow only until their user is far over the limit")
    func smallGrowth() {
        var settings = ShardSettings()
        settings.consumers.bytes = 40_000
        let ledger = TestLedger(home: TestLedger.origin(1))
        ledger.memberCount = 1
        var directory = ConsumerDirectory(settings: settings, ledger: ledger)
        var turn = Turn()
        directory.load(Topics(), &turn)
        let address = ConsumerAddress(origin: TestLedger.origin(1), loop: 0, id: 1)
        let request = DirectoryMessage.OpenRequest(
            address: address, account: "alice", isAdmin: false, resumes: true, expiry: .seconds(60), will: nil,
            rights: nil)
        let keys = (0..<1_000).map { ConsumerKey.exclusive(user: [1], name: Array("\($0)".utf8)) }
        for key in keys { directory.open(key, request, &turn) }
        _ = directory.drainWrites(&turn)
        let state = ConsumerSnapshot(progress: [UInt8](repeating: 0, count: 4_000))
        for key in keys { directory.save(key, address, state, &turn) }
        let savedCount: Int = directory.drainWrites(&turn).count
        #expect((500...550).contains(savedCount), "about 2 MiB of the 4 MB fit")
        directory.save(keys[0], address, state, &turn)
        let repeatedCount: Int = directory.drainWrites(&turn).count
        #expect(repeatedCount == 1, "a consumer that does not grow can still save")
    }

    @Test("limits the claims for a large record, even if they write nothing", arguments: [0, 60], [false, true])
    func repeatedClaims(expiry: Int, resumes: Bool) {
        let cluster = Directories(nodes: 2)
        cluster.open(1)
        cluster.close(1, progress: 7, size: 1 << 20)
        cluster.delaysMessages = true
        for id: ConsumerID in 2...100 { cluster.open(id, resumes: resumes, expiry: .seconds(expiry)) }
        let burst: Int = cluster.delayed.count
        #expect((15...17).contains(burst))
        cluster.time += .seconds(1)
        cluster.open(101, resumes: resumes, expiry: .seconds(expiry))
        #expect(cluster.delayed.count == burst + 1)
    }

    @Test("limits the claims that replace each other, even without a record")
    func replacedClaims() {
        let cluster = Directories(nodes: 2)
        cluster.delaysMessages = true
        for id: ConsumerID in 1...5_000 { cluster.open(id) }
        let burst: Int = cluster.delayed.count
        #expect((4_000..<4_200).contains(burst))
    }

    @Test("starts a group for a user in debt if the group has another user")
    func sharedDebt() {
        let cluster = Directories(nodes: 2)
        cluster.consumer = .group(.everything, name: [1])
        cluster.open(1)
        cluster.close(1, progress: 7, size: 1 << 20)
        cluster.delaysMessages = true
        for id: ConsumerID in 2...100 { cluster.open(id, resumes: false) }
        let burst: Int = cluster.delayed.count
        cluster.updateUsers(["alice", "bob"])
        cluster.open(101, resumes: false)
        #expect(burst < 20 && cluster.delayed.count == burst + 1)
    }

    @Test("limits how fast a user starts and stops large groups, even with new names", arguments: [1, 2])
    func groupChurn(userCount: Int) {
        let users = Array(["alice", "bob"].prefix(userCount))
        let cluster = Directories(nodes: 2)
        func startsAndStops(_ id: ConsumerID) -> Bool {
            cluster.consumer = .group(.everything, name: Array("\(id)".utf8))
            cluster.updateUsers(users)
            guard cluster.open(id).contains("\(id) starts") else { return false }
            _ = cluster.save(id, progress: 7, size: 1 << 19)
            cluster.updateUsers(users, hasMembers: false)
            cluster.close(id, progress: 7, size: 1 << 19)
            return true
        }
        let ids: ClosedRange<ConsumerID> = 1...40
        let count: Int = ids.count(where: startsAndStops)
        #expect((12...14).contains(count / userCount), "each costs 4.5 MiB, and the burst and debt allow 56 MiB")
        cluster.time += .seconds(1)
        #expect(startsAndStops(41))
    }

    @Test("slows down the saves of a large group only if all its users are in debt, and still starts other groups")
    func groupSaves() {
        let cluster = Directories(nodes: 1)
        cluster.consumer = .group(.everything, name: [1])
        cluster.open(1)
        func isThrottled() -> Bool { cluster.save(1, progress: 7, size: 1 << 20).contains("1 throttled") }
        let throttled: Int = (0..<80).count(where: { _ in isThrottled() })
        #expect((62...64).contains(throttled), "all but the first save and a burst of 16 MiB")
        cluster.updateUsers(["alice", "bob"])
        #expect(!isThrottled())
        cluster.consumer = .group(.everything, name: [2])
        #expect(cluster.open(2).contains("2 starts"))
    }

    @Test("answers only a node's latest inquiry, and does not want the answer back if it is lost")
    func replacedInquiries() {
        let cluster = Directories(nodes: 2)
        cluster.open(1)
        for id: ConsumerID in 2...50 { cluster.open(id, on: 2) }
        cluster.delaysMessages = true
        cluster.close(1, progress: 7)
        let isReturned: [Bool] = cluster.delayed.map { PeerMessage.consumer($0.message).lossReport != nil }
        #expect(isReturned == [false])
        cluster.deliver(from: 1, to: 2)
        #expect(cluster.holders.contains(50))
    }

    @Test("opens no consumer before it has loaded its table")
    func loading() {
        let cluster = Directories(nodes: 1, isLoaded: false)
        #expect(cluster.open(1) == [])
        let told = cluster.run(on: 1) { $0.load(Topics(), &$1) }
        #expect(told == ["1 starts", "stored"])
    }

    @Test("hands a consumer over only after its holder has closed it, with the final progress", arguments: [1, 2])
    func handover(to node: UInt64) {
        let cluster = Directories(nodes: 3)
        #expect(cluster.open(1) == ["1 starts", "stored"])
        #expect(cluster.open(2, on: node) == ["1 evicted"])
        #expect(cluster.close(1, progress: 7) == ["2 resumes [7]", "stored"])
    }

    /// Node 1 holds the consumer, and node 2 wants it. The inquiry to one node is lost, and the other is delivered.
    private func takeover(
        losingInquiryTo node: UInt64, of consumer: ConsumerKey = key, resumes: Bool = true
    ) throws -> Directories {
        let cluster = Directories(nodes: 3)
        cluster.consumer = consumer
        if case .group = consumer { cluster.updateUsers(["alice"]) }
        cluster.open(1)
        cluster.replicate(from: 1, to: 2)
        cluster.close(1, progress: 7)
        cluster.delaysMessages = true
        cluster.open(2, on: 2, resumes: resumes)
        try cluster.loseInquiry(to: node)
        cluster.finish()
        return cluster
    }

    @Test("asks the holder's node again if its inquiry is lost, but no other node")
    func lostInquiry() throws {
        #expect(try takeover(losingInquiryTo: 3).holders.contains(2))
        let cluster = try takeover(losingInquiryTo: 1)
        #expect(!cluster.holders.contains(2))
        cluster.delaysMessages = false
        #expect(cluster.run(on: 2) { $0.retryClaim(key, &$1) } == ["2 resumes [7]", "stored"])
    }

    @Test("refuses to resume a consumer while its holder's node is reachable but does not answer")
    func busyHolder() throws {
        let cluster = try takeover(losingInquiryTo: 1)
        cluster.time = .seconds(3)
        #expect(cluster.run(on: 2) { $0.retryClaim(key, &$1) } == [])
        cluster.time = .seconds(5)
        #expect(cluster.run(on: 2) { $0.retryClaim(key, &$1) } == ["2 refused"])
        cluster.finish()
        cluster.delaysMessages = false
        #expect(cluster.open(3, on: 2) == ["3 resumes [7]", "stored"])
    }

    @Test("stops waiting for the holder after 3 s if the client resets the consumer, or if it is a group")
    func dispensableHolder() throws {
        let reset = try takeover(losingInquiryTo: 1, resumes: false)
        reset.time = .seconds(3)
        #expect(reset.run(on: 2) { $0.retryClaim(key, &$1) } == ["2 starts", "stored"])
        let group = ConsumerKey.group(.everything, name: [1])
        let shared = try takeover(losingInquiryTo: 1, of: group)
        shared.time = .seconds(3)
        #expect(shared.run(on: 2) { $0.retryClaim(group, &$1) } == ["2 resumes []", "stored"])
    }

    @Test("resumes a consumer from its last save as soon as its holder's node is unreachable")
    func unreachableHolder() throws {
        let cluster = try takeover(losingInquiryTo: 1)
        let runs: [Origin] = [TestLedger.origin(1), TestLedger.origin(3)]
        var peers = Peers()
        _ = peers.update(LivingPeers(runs: runs, unreachable: [runs[0].node]), at: Turn().now)
        cluster.run(on: 2) { $0.peersChanged(peers, &$1) }
        #expect(cluster.run(on: 2) { $0.retryClaim(key, &$1) } == ["2 resumes []", "stored"])
    }

    @Test("asks the holder's node again after a second, because its answer may be lost")
    func lostAnswer() {
        let cluster = Directories(nodes: 3)
        cluster.open(1)
        cluster.replicate(from: 1, to: 2)
        cluster.open(2, on: 2)
        cluster.delaysMessages = true
        cluster.close(1, progress: 7)
        cluster.dropDelayed()
        cluster.delaysMessages = false
        cluster.time = .milliseconds(750)
        #expect(cluster.run(on: 2) { $0.retryClaim(key, &$1) } == [])
        cluster.time = .seconds(1)
        #expect(cluster.run(on: 2) { $0.retryClaim(key, &$1) } == ["2 resumes [7]", "stored"])
    }

    @Test("lets no claim that has already lost defeat a later one", arguments: [0, 50])
    func lateInquiry(millisecondsAhead: Int) {
        let cluster = Directories(nodes: 3)
        cluster.delaysMessages = true
        cluster.clockOffsets = [2: .milliseconds(millisecondsAhead), 3: .milliseconds(millisecondsAhead)]
        cluster.open(2, on: 2, expiry: .zero)
        cluster.open(3, on: 3, expiry: .zero)
        for (sender, receiver): (UInt64, UInt64) in [(3, 2), (2, 3), (2, 3), (3, 1), (1, 3)] {
            cluster.deliver(from: sender, to: receiver)
        }
        #expect(cluster.holders == [3])
        // Node 2 has lost, but its inquiry is still on the way to node 1.
        cluster.open(1, on: 1, expiry: .zero)
        cluster.finish()
        #expect(cluster.holders == [1])
    }

    /// Node 2 starts a claim, whose inquiries are delayed. Node 1 then opens the consumer without node 2's answer.
    private func openAheadOfDelayedClaim() -> Directories {
        let cluster = Directories(nodes: 3)
        cluster.delaysMessages = true
        cluster.open(2, on: 2)
        cluster.time = .seconds(1)
        cluster.open(1, on: 1)
        cluster.deliver(from: 1, to: 3)
        cluster.deliver(from: 3, to: 1)
        cluster.time = .seconds(4)
        cluster.run(on: 1) { $0.retryClaim(key, &$1) }
        #expect(cluster.holders == [1])
        return cluster
    }

    @Test("keeps a holder when the inquiry of an earlier claim arrives late")
    func inquiryAfterOpening() {
        let cluster = openAheadOfDelayedClaim()
        cluster.deliver(from: 2, to: 1)
        cluster.finish()
        #expect(cluster.holders == [1])
        cluster.open(3, on: 2)
        cluster.finish()
        #expect(cluster.holders == [3])
    }

    @Test("lets a node whose clock is behind take a consumer over after 30 s", arguments: [(29, 1), (30, 3)])
    func clockBehind(seconds: Int, holder: Int) {
        let cluster = openAheadOfDelayedClaim()
        cluster.dropDelayed()
        cluster.time += .seconds(seconds)
        cluster.clockOffsets[2] = .seconds(-3_600)
        cluster.open(3, on: 2)
        cluster.finish()
        #expect(cluster.holders == [ConsumerID(holder)])
    }

    @Test("leaves exactly one holder after concurrent claims, however the messages are delayed", arguments: [0, 60])
    func concurrentClaims(expirySeconds: Int) {
        for seed: UInt64 in 1...300 {
            var random = RandomSource(seed: seed)
            let cluster = Directories(nodes: 3)
            cluster.delaysMessages = true
            for id: ConsumerID in 1...6 {
                let node = UInt64.random(in: 1...3, using: &random)
                cluster.clockOffsets[node] = .milliseconds(Int.random(in: 0...3, using: &random))
                cluster.open(id, on: node, expiry: .seconds(expirySeconds))
                for _ in 0..<Int.random(in: 0...8, using: &random) {
                    guard let link = cluster.delayed.randomElement(using: &random) else { break }
                    cluster.deliver(from: link.sender, to: link.receiver)
                    if Bool.random(using: &random) { cluster.closeEvicted() }
                }
            }
            cluster.finish()
            #expect(cluster.holders.count == 1, "seed \(seed)")
        }
    }

    @Test("ignores the saves and the close of a former holder")
    func formerHolder() {
        let cluster = Directories(nodes: 1)
        cluster.open(1)
        cluster.close(1, progress: 1)
        cluster.open(2)
        #expect(cluster.save(2, progress: 2) == ["stored"])
        #expect(cluster.save(1, progress: 9) == [])
        cluster.close(1, progress: 9)
        #expect(cluster.open(3) == ["2 evicted"])
        #expect(cluster.close(2, progress: nil) == ["3 resumes [2]", "stored"])
    }

    @Test("forgets the progress when the consumer expires, or when the client does not resume")
    func forgetting() {
        func reopen(after time: Duration, resumes: Bool) -> String? {
            let cluster = Directories(nodes: 1)
            cluster.open(1, expiry: .seconds(60))
            cluster.close(1, progress: 7)
            cluster.time = time
            return cluster.open(2, resumes: resumes).first
        }
        #expect(reopen(after: .seconds(59), resumes: true) == "2 resumes [7]")
        #expect(reopen(after: .seconds(60), resumes: true) == "2 starts")
        #expect(reopen(after: .zero, resumes: false) == "2 starts")
    }

    @Test("opens a consumer without a majority only if nothing must be stored")
    func minority() {
        func open(expiry: Duration) -> [String] {
            let cluster = Directories(nodes: 3)
            cluster.isPartitioned = true
            #expect(cluster.open(1, expiry: expiry) == [])
            cluster.time = .seconds(5)
            return cluster.run(on: 1) { $0.retryClaim(key, &$1) }
        }
        #expect(open(expiry: .seconds(60)) == ["1 refused"])
        #expect(open(expiry: .zero) == ["1 starts", "1 ready"])
    }
}
