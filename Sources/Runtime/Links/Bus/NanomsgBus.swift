import Model
import Synchronization

/// Encrypted connections between nodes, based on the nanomsg pipeline protocol over TCP.
///
/// The node's listening port behaves like a `NN_PULL` socket. For sending, the node has one `NN_PUSH` socket for each
/// peer. Delivery is not guaranteed: frames may be lost when a connection or a process ends. But each frame that
/// arrives is authenticated, in order, and not duplicated.
package final class NanomsgBus: Sendable {
    private let core: BusCore
    private let receiving: LinkThread
    private let sending: LinkThread
    private let sender: SharedBusSender

    /// ``send(_:)`` encrypts and sends batches of up to this many bytes on the caller's thread. It leaves larger
    /// batches to the send thread.
    private static let directSendLimit = 64 << 10

    /// Starts listening, and starts the send thread and the receive thread.
    ///
    /// `receiver` gets batches of events from both threads, possibly at the same time. The bus holds no lock during
    /// the call, so `receiver` may call any method except ``close()``.
    package init(
        identity: LinkIdentity, keys: ClusterKeyRing, listen: HostPort, settings: BusSettings = BusSettings(),
        random: @escaping LinkRandom = systemLinkRandom, receiver: @escaping @Sendable ([BusEvent]) -> Void
    ) throws(BusError) {
        guard listen.port != 0 else { throw .portZero }
        guard LinkSessions.fits(messageLimit: identity.messageLimit, frameLimit: settings.receiveLimit) else {
            throw .messageLimit(identity.messageLimit, receiveLimit: settings.receiveLimit)
        }
        let listener = try BusPort.listen(on: listen, settings: settings)
        let core = BusCore(
            identity: identity, keys: keys, listen: listen, settings: settings, random: random, receiver: receiver)
        self.core = core
        receiving = LinkThread(name: "bus-receive") {
            BusReceiver(bus: core, port: BusPort(listener: listener, settings: settings)).run()
        }
        sender = SharedBusSender(bus: core)
        sending = LinkThread(name: "bus-send") { [sender] in sender.run() }
    }

    /// Maximum size of a frame to send, in bytes before encryption.
    package var frameLimit: Int { core.frameLimit }

    /// Traffic and dropped frames since the bus was created.
    package var counters: LinkCounters { core.state.withLock { $0.counters } }

    /// Connects to a node, and sends handshake messages (hellos) until a session opens. Calling it again for the same
    /// node reconnects if the address has changed.
    ///
    /// A call that would exceed ``BusSettings/peerLimit`` is ignored and counted as ``DropReason/unreachable``.
    package func connect(_ node: NodeID, at hostPort: HostPort) {
        core.command { state in
            guard state.queues[node] != nil || state.queues.count < core.settings.peerLimit else {
                return state.counters.drop(.unreachable)
            }
            if state.queues[node] == nil { state.queues[node] = BusState.Queue() }
            state.commands.append(.connect(node, hostPort))
        }
    }

    /// Closes the session and the connection with a node, and drops the queued frames.
    package func disconnect(_ node: NodeID) {
        core.command { state in
            guard state.queues.removeValue(forKey: node) != nil else { return }
            if let end = state.sessions.forget(node) { state.ended.append(end) }
            state.commands.append(.disconnect(node))
        }
    }

    /// Reconnects to a node without ending the session. Use it if a connection has been silent too long.
    package func reconnect(_ node: NodeID) {
        core.command { $0.commands.append(.reconnect(node)) }
    }

    /// Sends or queues frames, without blocking. The frames for each peer are sent in order.
    ///
    /// A frame is dropped and counted if it is too large, if there is no session with the peer, or if the peer's queue
    /// is full. When a full queue has room again, the bus reports ``BusEvent/writable(_:)``.
    package func send(_ frames: [(NodeID, [UInt8])]) {
        let isFirst = core.enqueue {
            $0.enqueue(frames, queueLimit: core.settings.queueLimit, frameLimit: core.frameLimit)
        }
        guard isFirst else { return }
        let bytes = frames.reduce(0) { $0 + $1.1.count }
        if bytes <= Self.directSendLimit { sender.sendQueuedFrames() } else { core.wakeup.wake() }
    }

    /// Closes the bus. It first waits up to ``BusSettings/drainTimeout`` for the queued frames to be sent. Further
    /// calls do nothing.
    package func close() {
        let isFirst = core.state.withLock { state in
            guard !state.isClosing else { return false }
            state.isClosing = true
            state.commands.append(.close)
            return true
        }
        guard isFirst else { return }
        core.wakeup.wake()
        sending.join()
        core.stop.wake()
        receiving.join()
    }
}

/// The data that a bus shares with its two threads.
final class BusCore: Sendable {
    let identity: LinkIdentity
    let keys: ClusterKeyRing
    let listen: HostPort
    let settings: BusSettings
    let random: LinkRandom
    let receiver: @Sendable ([BusEvent]) -> Void
    let wakeup = LinkWakeup()
    let stop = LinkWakeup()
    let state: Mutex<BusState>

    init(
        identity: LinkIdentity, keys: ClusterKeyRing, listen: HostPort, settings: BusSettings,
        random: @escaping LinkRandom, receiver: @escaping @Sendable ([BusEvent]) -> Void
    ) {
        self.identity = identity
        self.keys = keys
        self.listen = listen
        self.settings = settings
        self.random = random
        self.receiver = receiver
        let sessions = LinkSessions(
            identity: identity, bound: settings.peerLimit, frameLimit: settings.receiveLimit)
        state = Mutex(BusState(sessions: sessions))
    }

    var frameLimit: Int { settings.frameLimit }

    /// Changes the shared state and wakes the send thread if there are new commands. Does nothing if the bus is
    /// closing.
    func command(_ change: (inout BusState) -> Void) {
        if enqueue(change) { wakeup.wake() }
    }

    /// Like ``command(_:)``, but does not wake the send thread. Returns true if `change` added commands to an empty
    /// command queue. In that case, the caller must execute the commands or wake the send thread.
    func enqueue(_ change: (inout BusState) -> Void) -> Bool {
        state.withLock { state in
            guard !state.isClosing else { return false }
            let wasIdle = state.commands.isEmpty
            change(&state)
            return wasIdle && !state.commands.isEmpty
        }
    }
}
