import Glibc
import Model
import Synchronization

/// The send thread of a bus. It executes commands, and encrypts and sends frames for all lanes.
final class BusSender {
    /// Maximum number of frames that one lane sends before the next lane gets its turn.
    private static let turn = 64
    /// Minimum interval between the extra hellos that ``BusState/Command/sendHellos`` causes.
    private static let extraHelloInterval = Duration.milliseconds(200)

    private let bus: BusCore
    private let hellos: HelloSealer
    private var lanes: [NodeID: BusLane] = [:]
    /// The first frame counter for the next session, higher than any that an ended session used. A counter must never
    /// repeat under the same key, and a session that reopens after a disconnect may get the same key.
    private var freshCounter: UInt64 = 1
    private var counters = LinkCounters()
    private var events: [BusEvent] = []
    private var released: [NodeID: Int] = [:]
    private var closingTime: MonotonicTime?
    private var nextExtraHello = MonotonicTime.zero

    init(bus: BusCore) {
        self.bus = bus
        hellos = HelloSealer(identity: bus.identity, channel: .bus, keys: bus.keys, random: bus.random)
    }

    /// Sends until the bus is closed and all queues are empty, or until `drainTimeout` has passed.
    func run() {
        while true {
            bus.wakeup.clear()
            let commands = bus.state.withLock { state in
                defer { state.commands = [] }
                return state.commands
            }
            let now = LinkClock.now()
            for command in commands { execute(command, at: now) }
            sendDueHellos(at: now)
            for lane in lanes.values {
                release(lane.send(Self.turn, hellos: hellos, counters: &counters), of: lane.node)
            }
            report()
            if let closingTime, now >= closingTime || !lanes.values.contains(where: \.hasFrames) { break }
            if !lanes.values.contains(where: { $0.hasWork && !$0.isBlocked }) { wait(from: now) }
        }
        drainSockets()
        for lane in lanes.values { lane.close() }
        report()
    }

    private func execute(_ command: BusState.Command, at now: MonotonicTime) {
        switch command {
        case .connect(let node, let hostPort): connect(node, hostPort, at: now)
        case .disconnect(let node):
            guard let lane = lanes.removeValue(forKey: node) else { return }
            reserveCounters(lane)
            lane.close()
            released[node] = nil
            events.append(.closed(node))
        case .reconnect(let node):
            if let lane = lanes[node] { open(lane, lane.hostPort) }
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
        if bytes > 0 { released[node, default: 0] += bytes }
    }

    private func report() {
        let counted = counters
        let released = released
        let limit = bus.settings.queueLimit
        let writable = bus.state.withLock { state in
            state.counters.add(counted)
            return released.compactMap { state.release($1, of: $0, queueLimit: limit) ? $0 : nil }
        }
        counters = LinkCounters()
        self.released.removeAll(keepingCapacity: true)
        let batch = events + writable.map { .writable($0) }
        events.removeAll()
        if !batch.isEmpty { bus.receiver(batch) }
    }

    private func wait(from now: MonotonicTime) {
        let blocked = lanes.values.filter { $0.hasWork && $0.isBlocked && $0.pollDescriptor >= 0 }
        var descriptors = [pollfd(fd: bus.wakeup.descriptor, events: Int16(POLLIN), revents: 0)]
        for lane in blocked { descriptors.append(pollfd(fd: lane.pollDescriptor, events: Int16(POLLIN), revents: 0)) }
        let deadline = min(lanes.values.map(\.helloTime).min() ?? .distantFuture, closingTime ?? .distantFuture)
        poll(&descriptors, nfds_t(descriptors.count), LinkClock.milliseconds(until: deadline, from: now))
        for (lane, polled) in zip(blocked, descriptors.dropFirst()) where polled.revents != 0 { lane.unblock() }
    }

    /// Waits until nanomsg has passed all data to the kernel, because closing a socket drops unwritten data. A socket
    /// is drained once it is ready to send again.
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
