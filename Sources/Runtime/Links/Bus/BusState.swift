import Model

/// The state that a bus's send thread, its receive thread and its owner share. One lock protects all of it.
struct BusState {
    /// A command for ``BusSender``.
    enum Command {
        /// Open a connection to a peer, or reconnect if the peer's address has changed.
        case connect(NodeID, HostPort)
        /// Close the connection to a peer.
        case disconnect(NodeID)
        /// Close the connection to a peer and open a new one.
        case reconnect(NodeID)
        /// Encrypt and send a frame.
        case frame(NodeID, [UInt8])
        /// Start a session with this peer process.
        case opened(LinkEnd)
        /// Reply to a peer's handshake message (hello), if the rate limit allows it.
        case answer(LinkHello)
        /// Send a handshake message (hello) now to every peer that has no session.
        case sendHellos
        /// Send the queued frames, then stop.
        case close

        var isFrame: Bool {
            if case .frame = self { true } else { false }
        }
    }

    /// Tracks how much data is waiting to be sent to one peer. It counts both the frames that are still in `commands`
    /// and those that ``BusSender`` has queued.
    struct Queue {
        /// The total size of the frames, in bytes.
        var bytes = 0
        /// Whether a frame was dropped because the queue was full. If so, ``BusEvent/writable(_:)`` is reported once
        /// there is room again.
        var refused = false
    }

    var sessions: LinkSessions
    /// Commands that ``BusSender`` has not received yet.
    var commands: [Command] = []
    /// The size of each peer's send queue. An entry is created when the bus is asked to connect to the peer.
    var queues: [NodeID: Queue] = [:]
    /// Sessions that have ended. The receive thread must still remove their decryption state.
    var ended: [LinkEnd] = []
    /// Traffic and dropped frames.
    var counters = LinkCounters()
    /// Whether the bus is closing. Further commands are ignored.
    var isClosing = false

    init(sessions: LinkSessions) {
        self.sessions = sessions
    }

    /// Queues frames in order. Drops a frame if it is too large, if there is no session with its peer, or if the peer's
    /// queue is full.
    mutating func enqueue(_ frames: [(NodeID, [UInt8])], queueLimit: Int, frameLimit: Int) {
        for (node, frame) in frames {
            guard frame.count <= frameLimit else {
                counters.drop(.oversized)
                continue
            }
            guard let queue = queues[node], sessions[node] != nil else {
                counters.drop(.noSession)
                continue
            }
            guard queue.bytes + frame.count <= queueLimit else {
                queues[node]?.refused = true
                counters.drop(.queueFull)
                continue
            }
            queues[node]?.bytes += frame.count
            commands.append(.frame(node, frame))
        }
    }

    /// Subtracts sent or dropped bytes from the size of a peer's queue. Returns true if the caller must report
    /// ``BusEvent/writable(_:)``.
    mutating func release(_ bytes: Int, of node: NodeID, queueLimit: Int) -> Bool {
        guard var queue = queues[node] else { return false }
        queue.bytes = max(0, queue.bytes - bytes)
        let writable = queue.refused && queue.bytes <= queueLimit / 2
        if writable { queue.refused = false }
        queues[node] = queue
        return writable
    }

    /// Processes a verified handshake message (hello), and queues the resulting commands for ``BusSender``.
    mutating func apply(_ hello: LinkHello) -> LinkSessions.Outcome {
        if let reason = sessions.refusal(of: hello) { return LinkSessions.Outcome(dropped: reason) }
        guard queues[hello.sender.node] != nil else { return LinkSessions.Outcome(dropped: .stranger) }
        let outcome = sessions.apply(hello)
        if let peer = outcome.ended { ended.append(peer) }
        // Open the session before answering. The answer must tell the peer the number of the new session's first frame.
        if outcome.opened { commands.append(.opened(hello.sender)) }
        if outcome.answer { commands.append(.answer(hello)) }
        return outcome
    }
}
