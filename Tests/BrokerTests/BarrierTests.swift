import Broker
import Model
import Testing

@Suite("A request that a lagging node could turn into a leak")
struct BarrierTests {
    typealias Kind = TopicDefinition.Kind

    private let nodes = (1...3).map { Bench(ledger: TestLedger(home: TestLedger.origin($0))) }
    /// Alice owns the topics, and is connected to the first node.
    private let alice: ConnectionID
    private let onlyAlice = RowReaders(users: ["alice"], groups: [])
    private let opening = Command.changeTopic(topic("vault"), retention: nil, permission: .standard)

    private var own: Bench { nodes[0] }

    init() {
        for node in nodes {
            node.create("rows", kind: .table)
            node.create("vault", mask: .ownerOnly, kind: .table)
        }
        alice = nodes[0].open(0)
        for node in nodes { setPeers(nodes.map(\.ledger.home).filter { $0 != node.ledger.home }, of: node) }
        catchUp()
    }

    /// Requests that an event loop keeps submitting until they have run.
    private final class Pending {
        var commands: [Command]
        var arrival: Arrival?

        init(_ commands: [Command]) { self.commands = commands }

        var isDone: Bool { commands.isEmpty }
    }

    private func setPeers(_ runs: [Origin], unwritable: [NodeID] = [], of node: Bench) {
        node.run { $0.peersChanged(LivingPeers(runs: runs, unwritable: unwritable), at: node.now, into: &$1) }
    }

    private func write(_ value: String = "1", readers: RowDraft.Readers = .kept, to table: String = "rows") -> Command {
        var publish = Command.Publish(topic: topic(table), payload: Array(value.utf8), key: "pin")
        publish.readers = readers
        return .publish(publish)
    }

    private func submit(_ commands: Command..., from client: ConnectionID? = nil, on node: Bench? = nil) -> Pending {
        let pending = Pending(commands)
        retry(pending, from: client, on: node)
        return pending
    }

    private func retry(_ pending: Pending, from client: ConnectionID? = nil, on node: Bench? = nil) {
        let (node, reference) = (node ?? own, RequestReference(id: nil, method: "test"))
        let requests = pending.commands.map {
            (connection: client ?? alice, request: Request(reference: reference, command: $0))
        }
        node.run {
            let count = $0.execute(requests, mayStopEarly: true, arrival: pending.arrival, at: node.now, into: &$1)
            pending.commands.removeFirst(count)
        }
        pending.arrival = pending.arrival ?? node.shard.markArrival()
    }

    /// Lets time pass while the nodes exchange peer messages, but no records. A silent node answers nothing.
    private func exchange(for milliseconds: Int = 200, silent: Bench? = nil, retrying pending: Pending? = nil) throws {
        for _ in 0..<milliseconds / 50 {
            for sender in nodes {
                sender.wait(.milliseconds(50))
                for (message, node, _) in Swift.exchange(&sender.peerMessages, with: []) {
                    guard let receiver = nodes.first(where: { $0.ledger.home.node == node && $0 !== silent }) else {
                        continue
                    }
                    let decoded = try PeerMessage(message.encoded)
                    receiver.run { $0.route(decoded, at: receiver.now, into: &$1) }
                }
            }
            if let pending { retry(pending) }
        }
    }

    private func catchUp() {
        for node in nodes {
            for peer in nodes where peer !== node { node.ledger.catchUp(with: peer.ledger) }
        }
    }

    /// Makes the first node expect private rows, and lets it miss a record of the second.
    private func missPrivateRow() {
        own.ledger.expectPrivateRows(in: [TopicGeneration(name: topic("rows"), generation: 1)])
        nodes[1].create("missed")
    }

    private var refusals: [String] { own.lines(alice).filter { $0.hasPrefix("refused") } }

    @Test("does not wait in a table without private rows, or if it makes a row public")
    func publicRows() {
        #expect(submit(write(), write(readers: .changed(nil))).isDone)
        missPrivateRow()
        #expect(submit(write(readers: .changed(nil))).isDone)
        #expect(refusals == [])
    }

    @Test("waits in a table that was announced after the previous write")
    func newlyAnnouncedTable() {
        #expect(submit(write()).isDone)
        missPrivateRow()
        #expect(!submit(write()).isDone)
    }

    @Test("writes the first private row only after all peers expect it, and later ones at once")
    func announcement() throws {
        let first = submit(write(readers: .changed(onlyAlice)))
        try exchange(silent: nodes[2], retrying: first)
        #expect(!first.isDone)
        try exchange(for: 700, retrying: first)
        #expect(first.isDone && own.retried == [alice])
        let table = TopicGeneration(name: topic("rows"), generation: 1)
        #expect(nodes.dropFirst().allSatisfy { $0.ledger.expectsPrivateRows(in: table) })
        #expect(submit(write(readers: .changed(onlyAlice))).isDone)
        #expect(refusals == [])
    }

    @Test("announces a table again after a peer has restarted, but not after one has died")
    func restartedPeer() throws {
        try exchange(retrying: submit(write(readers: .changed(onlyAlice))))
        setPeers([nodes[1].ledger.home], of: own)
        #expect(submit(write(readers: .changed(onlyAlice))).isDone)
        setPeers([Origin(node: nodes[1].ledger.home.node, epoch: Epoch(rawValue: 9 << 16))], of: own)
        #expect(!submit(write(readers: .changed(onlyAlice))).isDone)
    }

    @Test("announces more tables than fit into one probe")
    func manyTables() throws {
        let clients = (1...100).map { own.open($0) }
        for client in clients {
            for node in nodes { node.create("t\(client.index)", kind: .table) }
        }
        let writes = clients.map { submit(write(readers: .changed(onlyAlice), to: "t\($0.index)"), from: $0) }
        for _ in 0..<4 {
            try exchange()
            for (client, pending) in zip(clients, writes) { retry(pending, from: client) }
        }
        #expect(writes.allSatisfy { $0.isDone })
        #expect(nodes[2].ledger.expectsPrivateRows(in: TopicGeneration(name: topic("t100"), generation: 1)))
    }

    @Test("does not confirm a private row while a peer lacks its table", arguments: [nil, .stream, .table] as [Kind?])
    func missingTable(other: Kind?) throws {
        for node in nodes.prefix(2) {
            if other == .table {
                node.create("new", kind: .table)
                _ = node.ledger.destroyTopic(topic("new"))
            }
            node.create("new", kind: .table)
        }
        if let other { nodes[2].create("new", kind: other) }
        let (first, bystander) = (submit(write(readers: .changed(onlyAlice), to: "new")), own.open(1))
        let unrelated = submit(write(readers: .changed(onlyAlice)), from: bystander)
        try exchange(retrying: first)
        retry(unrelated, from: bystander)
        #expect(unrelated.isDone)
        try exchange(for: 9_000, retrying: first)
        #expect(!first.isDone)
        try exchange(for: 1_500, retrying: first)
        #expect(refusals.first?.contains("the row was written") == true)
    }

    @Test("confirms a private row once the last peer has its table")
    func lateTable() throws {
        for node in nodes.prefix(2) { node.create("new", kind: .table) }
        let first = submit(write(readers: .changed(onlyAlice), to: "new"))
        try exchange(retrying: first)
        nodes[2].create("new", kind: .table)
        try exchange(for: 400, retrying: first)
        #expect(first.isDone && refusals == [])
    }

    @Test(
        "deletes a row of a private table only after this node has the records of its peers",
        arguments: ["null", #"{"id": "pin", "attributes": null}"#])
    func deletion(message: String) throws {
        nodes[1].create("missed")
        #expect(submit(write(#"{"attributes": null}"#, to: "vault"), write(message)).isDone)
        let deletion = submit(write(message, to: "vault"))
        try exchange(retrying: deletion)
        #expect(!deletion.isDone)
        catchUp()
        try exchange(retrying: deletion)
        #expect(deletion.isDone)
    }

    @Test("inherits readers only after this node has the records of its peers")
    func inheritedReaders() throws {
        missPrivateRow()
        let updates = submit(write("1"), write("2"))
        try exchange(retrying: updates)
        #expect(updates.commands.count == 2)
        catchUp()
        try exchange(for: 100, retrying: updates)
        #expect(updates.isDone && refusals == [])
    }

    @Test("also waits for later records if a node has skipped some", arguments: [(0, false), (0, true), (2, true)])
    func skippedRecords(laggard: Int, opens: Bool) throws {
        missPrivateRow()
        let pending = submit(opens ? opening : write())
        try exchange(retrying: pending)
        catchUp()
        nodes[laggard].ledger.skipCount += 1
        nodes[1].create("replacement")
        try exchange(for: 1_000, retrying: pending)
        #expect(!pending.isDone)
        catchUp()
        try exchange(for: 400, retrying: pending)
        #expect(pending.isDone && refusals == [])
    }

    @Test("does not rely on a round that began before it arrived")
    func earlierRound() throws {
        missPrivateRow()
        let other = own.open(1)
        let early = submit(write(), from: other)
        try exchange()
        catchUp()
        nodes[1].create("missed-too")
        let late = submit(write())
        try exchange(retrying: late)
        retry(early, from: other)
        #expect(early.isDone && !late.isDone)
    }

    @Test("opens a topic only after every node has the records of every other", arguments: 0..<3, 1..<3)
    func openedTopic(writer: Int, distance: Int) throws {
        let laggard = (writer + distance) % nodes.count
        nodes[writer].create("missed")
        for node in nodes where node !== nodes[laggard] { node.ledger.catchUp(with: nodes[writer].ledger) }
        let change = submit(opening)
        try exchange(retrying: change)
        #expect(own.ledger.registry.topic(topic("vault"))?.settings.permission == .ownerOnly)
        catchUp()
        try exchange(retrying: change)
        #expect(own.ledger.registry.topic(topic("vault"))?.settings.permission == .standard)
    }

    @Test("opens a topic only after the peers have the writes that came in the same batch")
    func writeInSameBatch() throws {
        let (other, batch) = (own.open(1), Pending([write(to: "vault"), opening]))
        batch.arrival = own.shard.markArrival()
        _ = submit(opening, from: other)
        try exchange()
        try exchange(retrying: batch)
        #expect(batch.commands.count == 1)
        catchUp()
        try exchange(retrying: batch)
        #expect(batch.isDone)
    }

    @Test("does not wait if the client lacks the permission, or if the mask adds no readers")
    func noWait() {
        own.ledger.expectPrivateRows(in: [TopicGeneration(name: topic("vault"), generation: 1)])
        let mallory = own.open(1, Principal(user: "mallory", roles: ["user"]))
        let probes = submit(
            opening, write(to: "vault"), write(readers: .changed(onlyAlice), to: "vault"), from: mallory)
        #expect(probes.isDone && own.lines(mallory).count { $0.hasPrefix("refused PERMISSION_DENIED") } == 3)
        let writable = PermissionMask(guest: [.create], owner: .all, group: [])
        #expect(submit(.changeTopic(topic("vault"), retention: nil, permission: writable)).isDone)
    }

    @Test("writes a private row even if a peer does not answer, so that the next write is not public")
    func unconfirmedAnnouncement() throws {
        let writes = submit(write(readers: .changed(onlyAlice)), write("2"))
        try exchange(for: 10_200, silent: nodes[2], retrying: writes)
        try exchange(for: 700, retrying: writes)
        #expect(writes.isDone && refusals.first?.contains("the row was written") == true)
        let rows = own.ledger.records.compactMap { $0.record.message?.row }
        #expect(!rows.isEmpty && rows.allSatisfy { $0.readers == onlyAlice })
        let again = submit(write(readers: .changed(onlyAlice)))
        #expect(!again.isDone)
        try exchange(retrying: again)
        #expect(again.isDone && refusals == [] && own.shard.pendingCount(of: alice) == 0)
    }

    @Test("waits for the records of a dead peer that another peer has", arguments: [true, false])
    func endedRun(opens: Bool) throws {
        missPrivateRow()
        nodes[2].ledger.catchUp(with: nodes[1].ledger)
        setPeers([nodes[2].ledger.home], of: own)
        let pending = submit(opens ? opening : write())
        try exchange(silent: nodes[1], retrying: pending)
        #expect(!pending.isDone)
        catchUp()
        try exchange(silent: nodes[1], retrying: pending)
        #expect(pending.isDone && refusals == [])
    }

    @Test("is refused after 10 s, and changes nothing", arguments: [true, false])
    func timeout(opens: Bool) throws {
        missPrivateRow()
        let before = own.ledger.lastSequence
        let pending = submit(opens ? opening : write())
        try exchange(for: 9_900, silent: nodes[2], retrying: pending)
        #expect(!pending.isDone)
        try exchange(silent: nodes[2], retrying: pending)
        #expect(refusals.count == 1 && own.ledger.lastSequence == before)
        catchUp()
        let again = submit(opens ? opening : write())
        try exchange(retrying: again)
        #expect(again.isDone && refusals == [])
    }

    @Test("stops waiting for a peer that is dead, but not for one whose disk is behind", arguments: [true, false])
    func lostPeer(isDead: Bool) throws {
        missPrivateRow()
        let update = submit(write())
        try exchange(retrying: update)
        let (lost, other) = (nodes[1].ledger.home, nodes[2].ledger.home)
        setPeers(isDead ? [other] : [lost, other], unwritable: isDead ? [] : [lost.node], of: own)
        try exchange(retrying: update)
        #expect(update.isDone == isDead && refusals == [])
    }

    @Test("asks a peer that is declared dead, but is still heard")
    func stillHeard() throws {
        missPrivateRow()
        catchUp()
        let peers = LivingPeers(runs: [nodes[2].ledger.home], stillHeard: [nodes[1].ledger.home.node])
        own.run { $0.peersChanged(peers, at: own.now, into: &$1) }
        let update = submit(write())
        try exchange(retrying: update)
        #expect(update.isDone && refusals == [])
    }

    @Test("does not wait for peers that are too old to answer")
    func olderPeers() {
        missPrivateRow()
        own.ledger.lowestWireVersion = WireVersions.barriers - 1
        #expect(submit(write(), write(readers: .changed(onlyAlice)), opening).isDone)
    }

    @Test("is refused at once if it cannot wait, or if this node refuses writes")
    func cannotWait() {
        missPrivateRow()
        own.send(write(), from: alice)
        #expect(refusals.first?.contains("the row was not changed") == true)
        own.ledger.unavailableReason = "the disk is full"
        #expect(submit(write()).isDone)
        #expect(refusals == [Words.of(Reply.refused(.unavailable("the disk is full")))])
    }

    @Test("is forgotten when its connection closes")
    func closedConnection() throws {
        missPrivateRow()
        _ = submit(write())
        try exchange()
        own.run { $0.closed(alice, into: &$1) }
        catchUp()
        try exchange()
        #expect(own.retried == [])
    }
}
