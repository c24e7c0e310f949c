import Model

/// The handshakes and sessions with other nodes on one link (the bus or gossip).
///
/// A handshake consists of three messages, called hellos. Each hello carries two values of its sender: the *boot*,
/// which identifies the sender's process, and the *ticket*, a challenge. When a node answers a hello, it also sends
/// back the other node's two values. These are called the *echo*.
///
/// 1. Node A sends a hello without an echo.
/// 2. Node B answers, and echoes A's values. A opens the session.
/// 3. Node A answers, and echoes B's values. B opens the session.
///
/// A node opens the session only if the echo matches its current boot and ticket. Tickets change when sessions open or
/// end, so a replayed hello never opens or replaces a session. If the echo is missing or wrong, a node answers but
/// stores nothing.
///
/// On the bus, each peer has one session, which is replaced when the peer restarts. Gossip allows two sessions per
/// peer: one for its process before a restart, and one for its new process. This lets the membership protocol check
/// whether the old process is still running.
package struct LinkSessions: Sendable {
    /// A session with one process of a node.
    package struct Session: Sendable, Equatable {
        /// Identifies the peer's process.
        package let boot: Boot
        /// This node's challenge value. The peer must send it back in a handshake.
        package let ticket: UInt64
        /// The latest challenge value that the peer has sent. This node must repeat the value in its own handshake
        /// message.
        package fileprivate(set) var peerTicket: UInt64
        /// When the peer was last heard from, as a value of the logical `clock`. The session with the lowest value is
        /// evicted first.
        fileprivate var heard: UInt64
    }

    /// The result of processing a handshake message (hello) from a peer.
    package struct Outcome: Equatable, Sendable {
        /// Whether the handshake message opened a session.
        package var opened = false
        /// Whether the handshake message confirms a session that is already open. A message counts as a confirmation
        /// only if it echoes this node's current process id (`Boot`).
        package var confirmed = false
        /// The session that was ended to make room for the new one, if any. It may be an older session with the same
        /// node, or a session with another node.
        package var ended: LinkEnd?
        /// Whether this node should reply with a handshake message.
        package var answer = false
        /// Why the handshake message was dropped, if it was. Used for metrics.
        package var dropped: DropReason?

        package init(
            opened: Bool = false, confirmed: Bool = false, ended: LinkEnd? = nil, answer: Bool = false,
            dropped: DropReason? = nil
        ) {
            self.opened = opened
            self.confirmed = confirmed
            self.ended = ended
            self.answer = answer
            self.dropped = dropped
        }
    }

    private let identity: LinkIdentity
    private let bound: Int
    private let frameLimit: Int
    /// The maximum number of sessions with one peer. The bus uses a limit of 1, and gossip uses 2.
    ///
    /// A limit of 1 has a second effect: this node refuses any peer that claims to have this node's id.
    private let sessionsPerNode: Int
    private var sessions: [NodeID: [Session]] = [:]
    private var lastTicket: UInt64 = 1
    private var defaultTicket: UInt64 = 1
    private var clock: UInt64 = 0

    /// - Parameters:
    ///   - bound: maximum number of sessions.
    ///   - frameLimit: maximum size of a received frame, in bytes before decryption.
    ///   - sessionsPerNode: maximum number of sessions with one node.
    package init(identity: LinkIdentity, bound: Int, frameLimit: Int, sessionsPerNode: Int = 1) {
        self.identity = identity
        self.bound = bound
        self.frameLimit = frameLimit
        self.sessionsPerNode = sessionsPerNode
    }

    /// The latest session with a node.
    package subscript(node: NodeID) -> Session? { sessions[node]?.last }

    /// The session with a specific process of a node.
    package subscript(end: LinkEnd) -> Session? { sessions[end.node]?.first { $0.boot == end.boot } }

    /// Number of sessions.
    package var count: Int { sessions.values.reduce(0) { $0 + $1.count } }

    /// Whether a message of `messageLimit` bytes, once encoded and encrypted, fits into a frame of `frameLimit` bytes.
    package static func fits(messageLimit: Int, frameLimit: Int) -> Bool {
        messageLimit >= 0 && messageLimit <= frameLimit - LinkIdentity.messageEnvelope - SealedHeader.dataOverhead
    }

    /// Creates the first message of a handshake. If a session with the peer already exists, the message also answers
    /// the peer's last challenge (``LinkHello/Echo``).
    package func hello(to node: NodeID?, firstCounter: UInt64) -> LinkHello {
        hello(with: node.flatMap { self[$0] }, firstCounter: firstCounter)
    }

    /// Creates a handshake message (hello) for a specific process of a peer.
    package func hello(to end: LinkEnd, firstCounter: UInt64) -> LinkHello {
        hello(with: self[end], firstCounter: firstCounter)
    }

    /// Creates the answer to a peer's handshake message.
    package func answer(to hello: LinkHello, firstCounter: UInt64) -> LinkHello {
        let echo = LinkHello.Echo(boot: hello.sender.boot, ticket: hello.ticket)
        return self.hello(
            ticket: ticket(for: hello.sender), echo: echo, hasSession: self[hello.sender] != nil,
            firstCounter: firstCounter)
    }

    /// Processes a handshake message (hello) that has passed authentication.
    package mutating func apply(_ hello: LinkHello) -> Outcome {
        let (node, boot) = (hello.sender.node, hello.sender.boot)
        if let reason = refusal(of: hello) { return Outcome(dropped: reason) }
        let echoesBoot = hello.echo?.boot == identity.boot
        if let index = sessions[node]?.firstIndex(where: { $0.boot == boot }) {
            sessions[node]?[index].peerTicket = hello.ticket
            return Outcome(confirmed: echoesBoot, answer: !(hello.hasSession && echoesBoot))
        }
        guard echoesBoot, hello.echo?.ticket == ticket(for: hello.sender) else {
            return Outcome(answer: true, dropped: hello.echo == nil ? nil : .staleEcho)
        }
        let ended = makeRoom(for: node)
        sessions[node, default: []].append(
            Session(boot: boot, ticket: newTicket(), peerTicket: hello.ticket, heard: tick()))
        return Outcome(opened: true, ended: ended, answer: !hello.hasSession)
    }

    /// Marks the newest session with a node as recently active. Call it when valid data arrives.
    package mutating func heard(_ node: NodeID) {
        if let boot = self[node]?.boot { heard(LinkEnd(node: node, boot: boot)) }
    }

    /// Marks the session with this peer process as recently active. Call it when valid data arrives.
    package mutating func heard(_ end: LinkEnd) {
        guard let index = sessions[end.node]?.firstIndex(where: { $0.boot == end.boot }) else { return }
        let heard = tick()
        sessions[end.node]?[index].heard = heard
    }

    /// Ends the newest session with a node. Returns the ids of the peer node and process, or nil if there was no
    /// session.
    @discardableResult
    package mutating func forget(_ node: NodeID) -> LinkEnd? {
        guard let session = self[node] else { return nil }
        return forget(LinkEnd(node: node, boot: session.boot))
    }

    private mutating func forget(_ end: LinkEnd) -> LinkEnd {
        sessions[end.node]?.removeAll { $0.boot == end.boot }
        if sessions[end.node]?.isEmpty == true { sessions[end.node] = nil }
        // Change the challenge value (ticket), so that nobody can replay the handshake of the old session.
        defaultTicket = newTicket()
        return end
    }

    /// Checks whether the sender of a handshake message may open a session with this node. Returns the reason if it may
    /// not, or nil if it may.
    func refusal(of hello: LinkHello) -> DropReason? {
        if hello.sender.boot == identity.boot { return .reflected }
        if hello.sender.node == identity.node, sessionsPerNode == 1 { return .duplicateIdentity }
        if identity.versions.common(with: hello.versions) == nil { return .unknownVersion }
        return Self.fits(messageLimit: hello.messageLimit, frameLimit: frameLimit) ? nil : .limitMismatch
    }

    /// Returns the ticket (challenge value) that a peer must send back in a handshake. This is the ticket of the
    /// session with the peer, or the default ticket if there is no session.
    ///
    /// The bus keeps only one session per peer. So on the bus, a peer that has restarted gets the ticket of its old
    /// session.
    private func ticket(for end: LinkEnd) -> UInt64 {
        (self[end] ?? (sessionsPerNode == 1 ? self[end.node] : nil))?.ticket ?? defaultTicket
    }

    private func hello(with session: Session?, firstCounter: UInt64) -> LinkHello {
        hello(
            ticket: session?.ticket ?? defaultTicket,
            echo: session.map { LinkHello.Echo(boot: $0.boot, ticket: $0.peerTicket) }, hasSession: session != nil,
            firstCounter: firstCounter)
    }

    private func hello(ticket: UInt64, echo: LinkHello.Echo?, hasSession: Bool, firstCounter: UInt64) -> LinkHello {
        LinkHello(
            sender: identity.end, ticket: ticket, echo: echo, hasSession: hasSession, firstCounter: firstCounter,
            versions: identity.versions, messageLimit: identity.messageLimit, advertised: identity.advertised)
    }

    private mutating func newTicket() -> UInt64 {
        lastTicket += 1
        return lastTicket
    }

    private mutating func tick() -> UInt64 {
        clock += 1
        return clock
    }

    /// Makes room for a new session with `node`. Returns the session that was evicted, if any.
    ///
    /// If there are too many sessions with `node`, this method evicts the one that has been silent longest. Otherwise,
    /// if there are too many sessions in total, it applies the same rule to all sessions.
    private mutating func makeRoom(for node: NodeID) -> LinkEnd? {
        let own = sessions[node] ?? []
        if sessionsPerNode == 1, let replaced = own.first {
            // `forget` changes the handshake challenge (`defaultTicket`), so that nobody can replay the old session's
            // handshake. That is unnecessary here, because the new session starts at once and has its own challenge.
            sessions[node] = nil
            return LinkEnd(node: node, boot: replaced.boot)
        }
        let candidates: [(end: LinkEnd, heard: UInt64)]
        if own.count >= sessionsPerNode {
            candidates = own.map { (LinkEnd(node: node, boot: $0.boot), $0.heard) }
        } else if count >= bound {
            candidates = sessions.flatMap { entry in
                entry.value.map { (LinkEnd(node: entry.key, boot: $0.boot), $0.heard) }
            }
        } else {
            return nil
        }
        return candidates.min { $0.heard < $1.heard }.map { forget($0.end) }
    }
}
