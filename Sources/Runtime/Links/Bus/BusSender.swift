import Glibc
import Model
import Synchronization

/// The sending side of a bus. It executes commands, and it encrypts and sends frames. It has one ``BusLane`` (an
/// outgoing connection) for each peer.
final class BusSender {
    /// Maximum number of frames that are sent to one peer before the sender continues with the next peer.
    private static let turn = 64
    /// Rate limit for the ``BusState/Command/sendHellos`` command, which triggers extra handshake messages. After one
    /// such command, further ones are ignored for this long.
    private static let extraHelloInterval = Duration.milliseconds(200)

    private let bus: BusCore
    private let hellos: HelloSealer
    private var lanes: [NodeID: BusLane] = [:]
    /// The counter for the first frame of the next session. It is higher than all counters of past sessions.
    ///
    /// Encryption must never use the same counter twice with one key. A new session may get the same key as an earlier
    /// one, so its counter cannot restart at 1.
    private var freshCounter: UInt64 = 1
    private var counters = LinkCounters()
    private var events: [BusEvent] = []
    private var released: [(node: NodeID, bytes: Int)] = []
    private var closingTime: MonotonicTime?
    private var nextExtraHello = MonotonicTime.zero

    init(bus: BusCore) {
        self.bus = bus
        hellos = HelloSealer(identity: bus.identity, channel: .bus, keys: bus.keys, random: bus.random)
    }

    /// What the send thread waits for, besides new commands.
    struct Pause {
        /// The descriptors of the sockets that cannot accept more data at present.
        let descriptors: [Int32]
        let end: MonotonicTime
    }

    /// Executes the queued commands, and sends a limited number of frames to each peer.
    ///
    /// - Parameter ready: the descriptors of the sockets that can send again. (When a nanomsg socket can send, its
    ///   descriptor becomes readable, not writable.)
    /// - Returns: what the caller must wait for before it calls again; nil once the bus is closed.
    func advance(unblocking ready: [Int32]) -> Pause? {
        for lane in lanes.values where ready.contains(lane.pollDescriptor) { lane.unblock() }
        let now = LinkClock.now()
        for command in bus.state.withLock({ exchange(&$0.commands, with: []) }) { execute(command, at: now) }
        sendDueHellos(at: now)
        sendOnAllLanes()
        guard let closingTime, now >= closingTime || !hasFrames else { return pause(from: now) }
        drainSockets()
        for lane in lanes.values { lane.close() }
        return nil
    }

    /// Sends the queued frames on the calling thread. Does nothing if the queue also contains other commands, such as a
    /// connect or a disconnect. Only the send thread may run those commands: they can block, or close a descriptor that
    /// the send thread is polling.
    ///
    /// - Returns: false if the queue was empty, or if work is left for the send thread.
    func sendQueuedFrames() -> Bool {
        let commands = bus.state.withLock { $0.commands.allSatisfy(\.isFrame) ? exchange(&$0.commands, with: []) : [] }
        guard !commands.isEmpty else { return false }
        let now = LinkClock.now()
        for command in commands { execute(command, at: now) }
        sendOnAllLanes()
        return !hasFrames && events.isEmpty
    }

    /// Removes and returns the events for the owner of the bus.
    func drainEvents() -> [BusEvent] { exchange(&events, with: []) }

    private var hasFrames: Bool { lanes.values.contains(where: \.hasFrames) }

    private func sendOnAllLanes() {
        for lane in lanes.values where lane.hasWork {
            release(lane.send(Self.turn, hellos: hellos, counters: &counters), of: lane.node)
        }
        report()
    }

    private func execute(_ command: BusState.Command, at now: MonotonicTime) {
        switch command {
        case .connect(let node, let hostPort): connect(node, hostPort, at: now)
        case .disconnect(let node):
            guard let lane = lanes.removeValue(forKey: node) else { return }
            reserveCounters(lane)
            lane.close()
            released.removeAll { $0.node == node }
            events.append(.closed(node))
        case .reconnect(let node):
            guard let lane = lanes[node] else { return }
            // The peer reports no progress until a frame has authenticated the new connection, so the next reconnect
            // could cut a large first frame off. Queued frames usually follow lost ones, and are useless anyway.
            release(lane.dropQueue(), of: node)
            open(lane, lane.hostPort)
        case .frame(let node, let frame):
            guard let lane = lanes[node], lane.append(frame) else {
                counters.drop(.noSession)
                release(frame.count, of: node)
                return
            }
        case .opened(let peer): startSession(peer)
        case .answer(let hello): answer(hello, at: now)
        case .sendHellos:
            guard now >= nextExtraHello else { return }
            nextExtraHello = now + Self.extraHelloInterval
            for lane in lanes.values { lane.sendHelloSoon(to: now, settings: bus.settings) }
        case .close: closingTime = now + bus.settings.drainTimeout
        }
    }

    private func connect(_ node: NodeID, _ hostPort: HostPort, at now: MonotonicTime) {
        if let lane = lanes[node] {
            if lane.hostPort != hostPort { open(lane, hostPort) }
            return
        }
        let lane = BusLane(node: node, hostPort: hostPort, settings: bus.settings, at: now)
        lanes[node] = lane
        open(lane, hostPort)
    }

    private func open(_ lane: BusLane, _ hostPort: HostPort) {
        if lane.open(hostPort, settings: bus.settings, ipv6: bus.listen.host.contains(":")) != nil {
            counters.drop(.unreachable)
        }
    }

    private func startSession(_ peer: LinkEnd) {
        guard let lane = lanes[peer.node] else { return }
        reserveCounters(lane)
        let sealer = FrameSealer(
            identity: bus.identity, peer: peer, channel: .bus, keys: bus.keys, firstCounter: freshCounter)
        release(lane.startSession(sealer), of: peer.node)
    }

    private func reserveCounters(_ lane: BusLane) {
        freshCounter = max(freshCounter, lane.nextCounter ?? 0)
    }

    private func answer(_ hello: LinkHello, at now: MonotonicTime) {
        guard let lane = lanes[hello.sender.node] else { return }
        guard lane.canAnswer(at: now) else { return counters.drop(.answerLimited) }
        let first = lane.nextCounter ?? freshCounter
        lane.enqueue(bus.state.withLock { $0.sessions.answer(to: hello, firstCounter: first) })
    }

    private func sendDueHellos(at now: MonotonicTime) {
        for lane in lanes.values where lane.helloTime <= now {
            let hello = bus.state.withLock { $0.sessions.hello(to: lane.node, firstCounter: freshCounter) }
            lane.enqueue(hello)
            lane.scheduleNextHello(from: now, settings: bus.settings)
        }
    }

    private func release(_ bytes: Int, of node: NodeID) {
        if bytes > 0 { released.append((node, bytes)) }
    }

    private func report() {
        let counted = counters
        let released = exchange(&released, with: [])
        let limit = bus.settings.queueLimit
        let writable = bus.state.withLock { state in
            state.counters.add(counted)
            return released.filter { state.release($0.bytes, of: $0.node, queueLimit: limit) }
        }
        counters = LinkCounters()
        for (node, _) in writable { events.append(.writable(node)) }
    }

    private func pause(from now: MonotonicTime) -> Pause {
        let busy = lanes.values.filter(\.hasWork)
        let deadline = min(lanes.values.map(\.helloTime).min() ?? .distantFuture, closingTime ?? .distantFuture)
        return Pause(
            descriptors: busy.filter { $0.isBlocked && $0.pollDescriptor >= 0 }.map(\.pollDescriptor),
            end: busy.allSatisfy(\.isBlocked) ? deadline : now)
    }

    /// Waits until nanomsg has passed all data to the kernel, because closing a nanomsg socket drops unwritten data.
    /// nanomsg reports a socket as ready to send only when its buffer is empty, so this polls for that state.
    private func drainSockets() {
        while let closingTime {
            let now = LinkClock.now()
            var descriptors = lanes.values.compactMap(\.drainDescriptor)
                .map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
            guard now < closingTime, !descriptors.isEmpty else { return }
            poll(&descriptors, nfds_t(descriptors.count), 0)
            if descriptors.allSatisfy({ $0.revents != 0 }) { return }
            var waiting = descriptors.filter { $0.revents == 0 }
            poll(&waiting, nfds_t(waiting.count), LinkClock.milliseconds(until: closingTime, from: now))
        }
    }
}
