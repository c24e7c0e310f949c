import Glibc
import Model
import Runtime
import let Simulator.testTimeout
import Testing

/// A gossip socket with its own identity, and the events that it has reported.
private struct TestGossip {
    let identity: LinkIdentity
    let events = LinkRecorder<GossipEvent>()
    let socket: GossipSocket

    init(
        _ node: UInt64, boot: UInt64? = nil, keys: ClusterKeyRing = LinkSample.keys, cluster: String = "flock",
        at hostPort: HostPort = HostPort(host: "127.0.0.1", port: 0), change: (inout GossipSettings) -> Void = { _ in }
    ) throws {
        var settings = GossipSettings()
        change(&settings)
        let recorder = events
        identity = LinkSample.identity(node, boot: boot, cluster: cluster)
        socket = try GossipSocket(identity: identity, keys: keys, listen: hostPort, settings: settings) {
            recorder.record($0)
        }
    }

    var node: NodeID { identity.node }
    var hostPort: HostPort { socket.localHostPort }

    func awaitMet(_ other: TestGossip) throws {
        try events.await("a session with \(other.node)") { events in
            events.contains(.met(other.node, boot: other.identity.boot, at: other.hostPort)) ? () : nil
        }
    }

    func packets(from node: NodeID) -> [[UInt8]] {
        events.all.compactMap { event in
            if case .packet(node, _, _, let packet) = event { packet } else { nil }
        }
    }

    /// Waits for a packet with this content.
    func awaitPacket(_ packet: [UInt8], from other: TestGossip) throws {
        let expected = GossipEvent.packet(other.node, boot: other.identity.boot, at: other.hostPort, packet)
        try events.await("a packet from \(other.node)") { $0.contains(expected) ? () : nil }
    }

    func awaitDrops(_ reason: DropReason, atLeast count: UInt64 = 1) throws {
        try awaitLink("a drop: \(reason)") { socket.counters[reason] >= count ? () : nil }
    }
}

@Suite("A gossip socket", .serialized)
struct GossipSocketTests {
    @Test("opens a session after a hello, and carries packets in both directions")
    func meeting() throws {
        let (first, second) = try pair()
        defer { close(first, second) }
        first.socket.send([1, 2, 3], to: second.node, boot: second.identity.boot, at: second.hostPort)
        try second.awaitPacket([1, 2, 3], from: first)
        second.socket.send([], to: first.node, boot: first.identity.boot, at: first.hostPort)
        try first.awaitPacket([], from: second)
    }

    @Test("reports an existing session again after a hello, so that a node is found again after a partition")
    func meetingAgain() throws {
        let (first, second) = try pair()
        defer { close(first, second) }
        let expected = GossipEvent.met(second.node, boot: second.identity.boot, at: second.hostPort)
        let before = first.events.all.count { $0 == expected }
        first.socket.sendHello(to: second.hostPort)
        try first.events.await("the session again") { events in
            events.count { $0 == expected } > before ? () : nil
        }
        first.socket.send([7], to: second.node, boot: second.identity.boot, at: second.hostPort)
        try second.awaitPacket([7], from: first)
    }

    @Test("sends a hello in place of a packet to a node without a session")
    func sendingWithoutSession() throws {
        let first = try TestGossip(1)
        let second = try TestGossip(2)
        defer { close(first, second) }
        first.socket.send([1], to: second.node, boot: second.identity.boot, at: second.hostPort)
        try first.awaitMet(second)
        try second.awaitMet(first)
        #expect(first.socket.counters[.noSession] == 1)
        #expect(second.packets(from: first.node).isEmpty)
    }

    @Test("opens a new session with a restarted peer by itself")
    func restart() throws {
        let (first, second) = try pair()
        defer { first.socket.close() }
        let place = second.hostPort
        first.socket.send([1], to: second.node, boot: second.identity.boot, at: place)
        try second.awaitPacket([1], from: first)
        second.socket.close()
        let restarted = try TestGossip(2, boot: 222, at: place)
        defer { restarted.socket.close() }
        // The socket has no session with the peer's new process, so it sends a hello instead of the packet.
        try awaitLink("the new run") {
            first.socket.send([2], to: second.node, boot: restarted.identity.boot, at: place)
            return restarted.packets(from: first.node).contains([2]) ? () : nil
        }
        try first.awaitMet(restarted)
    }

    @Test("keeps the session with a process while a second one with the same id starts, and with a copy of itself")
    func duplicates() throws {
        let (first, second) = try pair()
        let copy = try TestGossip(2, boot: 222)
        let ownCopy = try TestGossip(1, boot: 111)
        defer { close(first, second, copy, ownCopy) }
        copy.socket.sendHello(to: first.hostPort)
        ownCopy.socket.sendHello(to: first.hostPort)
        try first.awaitMet(copy)
        try first.awaitMet(ownCopy)
        first.socket.send([1], to: second.node, boot: second.identity.boot, at: second.hostPort)
        first.socket.send([2], to: copy.node, boot: copy.identity.boot, at: copy.hostPort)
        first.socket.send([3], to: ownCopy.node, boot: ownCopy.identity.boot, at: ownCopy.hostPort)
        try second.awaitPacket([1], from: first)
        try copy.awaitPacket([2], from: first)
        try ownCopy.awaitPacket([3], from: first)
    }

    @Test("drops and counts forged data, without any other effect")
    func forgeries() throws {
        let (first, second) = try pair()
        defer { close(first, second) }
        let raw = try RawUDP(to: first.hostPort)
        let peer = TestPeer(second.identity, channel: .gossip)
        let packet = peer.frame("packet", to: first.identity, counter: 2000)
        let otherKey = TestPeer(second.identity, keys: LinkSample.ring(9), channel: .gossip)
        let forgeries: [(DropReason, [UInt8])] = [
            (.forged, flipping(packet, bit: 40 * 8)), (.truncated, Array(packet[..<20])), (.truncated, []),
            (.unknownVersion, flipping(packet, bit: 1)),
            (.unknownKey, otherKey.frame("x", to: first.identity, counter: 9)), (.unknownKey, otherKey.hello()),
            (.wrongCluster, TestPeer(LinkSample.identity(2, cluster: "herd"), channel: .gossip).hello()),
            (.wrongCluster, TestPeer(second.identity, channel: .bus).hello()),
            (.forged, TestPeer(second.identity, channel: .bus).frame("x", to: first.identity, counter: 2000)),
            (.reflected, TestPeer(first.identity, channel: .gossip).hello()),
            (.staleBoot, TestPeer(LinkSample.identity(3), channel: .gossip).frame("x", to: first.identity, counter: 1)),
        ]
        for (reason, forgery) in forgeries {
            let before = first.socket.counters[reason]
            raw.send(forgery)
            try first.awaitDrops(reason, atLeast: before + 1)
            #expect(first.socket.counters.lastReason == reason)
        }
        #expect(first.packets(from: second.node).isEmpty)
        raw.send(packet)
        try first.events.await("the real packet") { _ in
            first.packets(from: second.node) == [Array("packet".utf8)] ? () : nil
        }
        // Late packets within the replay window are accepted. Repeated packets, and packets older than the window, are
        // refused.
        raw.send(peer.frame("late", to: first.identity, counter: 2000 - 1023))
        try first.events.await("a late packet") { _ in first.packets(from: second.node).count == 2 ? () : nil }
        for counter in [2000, 2000 - 1023, 2000 - 1024] as [UInt64] {
            let before = first.socket.counters[.replayed]
            raw.send(peer.frame("again", to: first.identity, counter: counter))
            try first.awaitDrops(.replayed, atLeast: before + 1)
        }
        #expect(first.packets(from: second.node).count == 2)
    }

    @Test("opens no session after a replayed hello, and limits the size and rate of its answers")
    func helloReplay() throws {
        let first = try TestGossip(1) {
            $0.answerBurst = 5
            $0.answerRate = 1
        }
        defer { first.socket.close() }
        let raw = try RawUDP(to: first.hostPort)
        let peer = TestPeer(LinkSample.identity(2), channel: .gossip)
        let hello = peer.hello()
        let stale = peer.hello(echo: .init(boot: Boot(high: 1, low: 2), ticket: 1), hasSession: true)
        raw.send(hello)
        let answer = try raw.receive()
        #expect(answer.count <= hello.count)
        let ticket = try peer.open(answer).ticket
        for _ in 0..<20 {
            raw.send(hello)
            raw.send(stale)
        }
        try first.awaitDrops(.staleEcho, atLeast: 20)
        try first.awaitDrops(.answerLimited, atLeast: 20)
        #expect(first.events.all.isEmpty)
        raw.send(peer.hello(echo: .init(boot: first.identity.boot, ticket: ticket)))
        try first.events.await("met") { events in events.isEmpty ? nil : () }
    }

    @Test("works over IPv6, and reaches IPv4 from it", arguments: ["::1", "127.0.0.1"])
    func ipv6(host: String) throws {
        let first = try TestGossip(1, at: HostPort(host: "::", port: 0))
        let second = try TestGossip(2, at: HostPort(host: host, port: 0))
        defer { close(first, second) }
        first.socket.sendHello(to: second.hostPort)
        try first.awaitMet(second)
        first.socket.send([6], to: second.node, boot: second.identity.boot, at: second.hostPort)
        let expected = HostPort(host: host, port: first.hostPort.port)
        try second.events.await("a packet") { events in
            events.contains(.packet(first.node, boot: first.identity.boot, at: expected, [6])) ? () : nil
        }
    }

    @Test("resolves names, and tolerates unknown ones")
    func names() throws {
        let first = try TestGossip(1)
        let second = try TestGossip(2)
        defer { close(first, second) }
        first.socket.sendHello(to: HostPort(host: "no such host", port: 7))
        first.socket.sendHello(to: HostPort(host: "localhost", port: second.hostPort.port))
        try first.awaitMet(second)
    }

    @Test("evicts the session that was silent longest, and can open it again")
    func bound() throws {
        let hub = try TestGossip(1) { $0.peerLimit = 2 }
        let peers = try [2, 3, 4].map { try TestGossip($0) }
        defer {
            hub.socket.close()
            for peer in peers { peer.socket.close() }
        }
        for peer in peers {
            peer.socket.sendHello(to: hub.hostPort)
            try hub.awaitMet(peer)
        }
        // The first session was evicted. Sending packets to its node opens it again, with the same keys and with unused
        // counters.
        try awaitLink("a packet to the evicted") {
            hub.socket.send([5], to: peers[0].node, boot: peers[0].identity.boot, at: peers[0].hostPort)
            return peers[0].packets(from: hub.node).contains([5]) ? () : nil
        }
        #expect(peers[0].socket.counters[.replayed] == 0)
    }

    @Test("refuses an address in use, and packets above the limit")
    func refusals() throws {
        let first = try TestGossip(1)
        defer { first.socket.close() }
        #expect(throws: GossipError.listen(first.hostPort, code: EADDRINUSE)) { try TestGossip(2, at: first.hostPort) }
        first.socket.send(
            [UInt8](repeating: 0, count: 20_000), to: NodeID(rawValue: 9), boot: first.identity.boot, at: first.hostPort
        )
        #expect(first.socket.counters[.oversized] == 1)
        first.socket.close()
        first.socket.send([1], to: NodeID(rawValue: 9), boot: first.identity.boot, at: first.hostPort)
    }

    private func pair() throws -> (TestGossip, TestGossip) {
        let first = try TestGossip(1)
        let second = try TestGossip(2)
        first.socket.sendHello(to: second.hostPort)
        try first.awaitMet(second)
        try second.awaitMet(first)
        return (first, second)
    }

    private func close(_ sockets: TestGossip...) {
        for socket in sockets { socket.socket.close() }
    }
}

/// A plain UDP socket that sends whatever the test creates.
private final class RawUDP {
    private let descriptor: Int32

    init(to hostPort: HostPort) throws {
        descriptor = socket(AF_INET, Int32(SOCK_DGRAM.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = hostPort.port.bigEndian
        address.sin_addr.s_addr = inet_addr(hostPort.host)
        let status = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        try #require(status == 0)
    }

    deinit { close(descriptor) }

    func send(_ packet: [UInt8]) {
        precondition(Glibc.send(descriptor, packet, packet.count, 0) == packet.count, "a packet is sent")
    }

    func receive() throws -> [UInt8] {
        var polled = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        try #require(poll(&polled, 1, CInt(testTimeout.milliseconds)) == 1, "a packet")
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = recv(descriptor, &buffer, buffer.count, 0)
        return Array(buffer[..<max(0, count)])
    }
}
