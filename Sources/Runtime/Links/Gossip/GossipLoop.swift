import Glibc
import Model
import Synchronization

/// The thread of a gossip socket. It owns the sessions, and encrypts and decrypts all packets.
final class GossipLoop {
    /// The thread receives at most this many packets in a row, then goes back to processing commands.
    private static let turn = 256

    private final class Peer {
        let node: NodeID
        let sealer: FrameSealer
        let opener: FrameOpener
        var address: GossipAddress
        var hostPort: HostPort
        var silentPackets: Int

        init(node: NodeID, sealer: FrameSealer, opener: FrameOpener, address: GossipAddress, silentPackets: Int) {
            self.node = node
            self.sealer = sealer
            self.opener = opener
            self.address = address
            self.silentPackets = silentPackets
            hostPort = address.hostPort
        }
    }

    private let core: GossipCore
    private let socket: UDPSocket
    private let resolver: GossipResolver
    private let addresses: GossipAddressBook
    private let helloSealer: HelloSealer
    private let helloOpener: HelloOpener
    private var sessions: LinkSessions
    private var peers: [Boot: Peer] = [:]
    private var budget: TokenBucket
    /// The number that a new session gives to its first packet. It is higher than all packet numbers that closed
    /// sessions have used.
    ///
    /// Two packets with the same number must never be encrypted with the same key. A closed session can be reopened
    /// with the same key, so its packet numbers cannot start at 1 again.
    private var freshCounter: UInt64 = 1
    private var counters = LinkCounters()
    /// The earliest time at which the next `.refused` event may be reported.
    private var refusalTime = MonotonicTime.zero
    private var events: [GossipEvent] = []
    private var buffer = [UInt8](repeating: 0, count: 65_536)

    init(core: GossipCore, socket: UDPSocket) {
        self.core = core
        self.socket = socket
        let resolver = GossipResolver(family: socket.family) { [weak core] hostPort, found in
            core?.post(.resolved(hostPort, found), bytes: 0)
        }
        self.resolver = resolver
        addresses = GossipAddressBook(family: socket.family, settings: core.settings, resolver: resolver)
        helloSealer = HelloSealer(identity: core.identity, channel: .gossip, keys: core.keys, random: core.random)
        helloOpener = HelloOpener(identity: core.identity, channel: .gossip, keys: core.keys)
        // Turn off the handshake's check that the peer's largest client message fits into a frame (`frameLimit: .max`).
        // Gossip carries no client messages.
        sessions = LinkSessions(
            identity: core.identity, bound: core.settings.peerLimit, frameLimit: .max, sessionsPerNode: 2)
        budget = TokenBucket(
            burst: core.settings.answerBurst, perSecond: core.settings.answerRate, at: LinkClock.now())
    }

    /// Receives and sends until the socket closes.
    func run() {
        var descriptors = [core.wakeup.descriptor, socket.descriptor]
            .map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
        while let commands = core.drainCommands() {
            let now = LinkClock.now()
            for command in commands { execute(command, at: now) }
            for _ in 0..<Self.turn {
                guard let (count, source) = buffer.withUnsafeMutableBytes({ socket.receive(into: $0) }) else { break }
                dispatch(byteCount: count, from: source, at: now)
            }
            report()
            poll(&descriptors, nfds_t(descriptors.count), -1)
            if descriptors[0].revents != 0 { core.wakeup.clear() }
        }
        resolver.close()
        socket.close()
    }

    private func execute(_ command: GossipCore.Command, at now: MonotonicTime) {
        switch command {
        case .hello(let hostPort): sendHellos(to: addresses.addressesForHello(of: hostPort))
        case .packet(let packet, let end, let hostPort): send(packet, to: end, at: hostPort, now: now)
        case .resolved(let hostPort, let found): sendHellos(to: addresses.resolved(hostPort, to: found, at: now))
        }
    }

    private func sendHellos(to found: [GossipAddress]) {
        for address in found { send(sessions.hello(to: nil, firstCounter: freshCounter), to: address) }
    }

    private func send(_ packet: [UInt8], to end: LinkEnd, at hostPort: HostPort, now: MonotonicTime) {
        let peer = peers[end.boot].flatMap { $0.node == end.node ? $0 : nil }
        guard let address = addresses.address(of: hostPort, at: now) ?? peer?.address else {
            return counters.drop(.unreachable)
        }
        guard let peer else {
            send(sessions.hello(to: nil, firstCounter: freshCounter), to: address)
            return counters.drop(.noSession)
        }
        // Repeat the handshake if the peer has stopped answering. The peer may have lost the session, or missed the
        // last step of the previous handshake.
        if peer.silentPackets >= core.settings.silentPacketLimit {
            send(sessions.hello(to: end, firstCounter: peer.sealer.nextCounter), to: address)
        } else {
            peer.silentPackets += 1
        }
        let sealed = [UInt8](unsafeUninitializedCapacity: packet.count + SealedHeader.dataOverhead) {
            output, initialized in
            let length = packet.count + SealedHeader.dataOverhead
            let destination = UnsafeMutableRawBufferPointer(start: output.baseAddress, count: length)
            packet.withUnsafeBytes { peer.sealer.seal($0, into: destination) }
            initialized = length
        }
        guard sealed.withUnsafeBytes({ socket.send($0, to: address) }) else { return counters.drop(.unreachable) }
        counters[.sent] += 1
        counters[.bytesSent] += UInt64(packet.count)
    }

    private func send(_ hello: LinkHello, to address: GossipAddress) {
        let sealed = helloSealer.seal(hello)
        guard sealed.withUnsafeBytes({ socket.send($0, to: address) }) else { return counters.drop(.unreachable) }
        counters[.hellosSent] += 1
    }

    private func dispatch(byteCount count: Int, from source: GossipAddress, at now: MonotonicTime) {
        buffer.withUnsafeBytes { whole in
            let bytes = UnsafeRawBufferPointer(rebasing: whole[..<count])
            switch SealedHeader.read(bytes) {
            case .failure(let reason): counters.drop(reason)
            case .success(let header) where header.boot == core.identity.boot: counters.drop(.reflected)
            case .success(let header) where header.kind == .hello: openHello(bytes, header, from: source, at: now)
            case .success(let header): openPacket(bytes, header, from: source)
            }
        }
    }

    private func openHello(
        _ bytes: UnsafeRawBufferPointer, _ header: SealedHeader, from source: GossipAddress, at now: MonotonicTime
    ) {
        switch helloOpener.open(bytes, header: header) {
        case .failure(let reason): refuse(reason, from: source, at: now)
        case .success(let hello):
            let outcome = sessions.apply(hello)
            if let reason = outcome.dropped { refuse(reason, from: source, at: now) }
            if let peer = outcome.ended { closeSession(peer) }
            if outcome.opened { openSession(hello, from: source) }
            if outcome.confirmed { reportAgain(hello, at: now) }
            if outcome.answer { answer(hello, to: source, at: now) }
        }
    }

    /// Counts a handshake message (hello) that was refused. If the likely cause is a configuration error, also emits a
    /// `.refused` event, at most once per `refusalInterval`.
    private func refuse(_ reason: DropReason, from source: GossipAddress, at now: MonotonicTime) {
        counters.drop(reason)
        guard reason.isMisconfiguration, now >= refusalTime else { return }
        refusalTime = now + core.settings.refusalInterval
        events.append(.refused(at: source.hostPort, reason))
    }

    private func answer(_ hello: LinkHello, to source: GossipAddress, at now: MonotonicTime) {
        guard budget.tryAcquire(at: now) else { return counters.drop(.answerLimited) }
        let first = peers[hello.sender.boot]?.sealer.nextCounter ?? freshCounter
        send(sessions.answer(to: hello, firstCounter: first), to: source)
    }

    private func openPacket(_ bytes: UnsafeRawBufferPointer, _ header: SealedHeader, from source: GossipAddress) {
        guard let peer = peers[header.boot] else { return counters.drop(.staleBoot) }
        switch peer.opener.open(bytes, header: header) {
        case .failure(let reason): counters.drop(reason)
        case .success(let packet):
            peer.silentPackets = 0
            if peer.address != source {
                peer.address = source
                peer.hostPort = source.hostPort
            }
            sessions.heard(LinkEnd(node: peer.node, boot: header.boot))
            counters[.received] += 1
            counters[.bytesReceived] += UInt64(packet.count)
            events.append(.packet(peer.node, boot: header.boot, at: peer.hostPort, packet))
        }
    }

    private func openSession(_ hello: LinkHello, from source: GossipAddress) {
        let end = hello.sender
        let peer = Peer(
            node: end.node,
            sealer: FrameSealer(
                identity: core.identity, peer: end, channel: .gossip, keys: core.keys, firstCounter: freshCounter),
            opener: FrameOpener(
                identity: core.identity, peer: end, channel: .gossip, keys: core.keys,
                firstCounter: hello.firstCounter),
            address: source, silentPackets: core.settings.silentPacketLimit)
        peers[end.boot] = peer
        events.append(.met(end.node, boot: end.boot, at: peer.hostPort))
    }

    /// Tells the membership protocol again that a peer is reachable, by sending it the event `.met`. The peer already
    /// has a session, but the protocol may have declared the peer dead during an outage.
    ///
    /// These events are rate-limited, because an attacker could trigger them by replaying a handshake message.
    private func reportAgain(_ hello: LinkHello, at now: MonotonicTime) {
        guard let peer = peers[hello.sender.boot] else { return }
        guard budget.tryAcquire(at: now) else { return counters.drop(.answerLimited) }
        events.append(.met(hello.sender.node, boot: hello.sender.boot, at: peer.hostPort))
    }

    private func closeSession(_ end: LinkEnd) {
        guard let peer = peers.removeValue(forKey: end.boot) else { return }
        freshCounter = max(freshCounter, peer.sealer.nextCounter)
    }

    private func report() {
        let counted = counters
        core.state.withLock { $0.counters.add(counted) }
        counters = LinkCounters()
        guard !events.isEmpty else { return }
        let batch = events
        events = []
        core.receiver(batch)
    }
}
