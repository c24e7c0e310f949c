import Model

/// Defers the reply to a topic's creation, change or deletion until the reachable peers have confirmed it.
///
/// Every node writes to the registry without asking the others, so a concurrent write on a peer can override a write on
/// this node. Without the wait, a client could be told that its topic is private, although another client's write has
/// won and set different permissions.
///
/// A write is confirmed when both of these are true:
/// - Every reachable peer has received the write.
/// - This node has every registry record that each of those peers wrote before receiving the write.
///
/// From then on, all nodes check permissions against the write, and no concurrent write can still arrive.
///
/// The node asks its peers for confirmation with *probes* (``RegistryProbe``), in rounds. One round runs at a time, and
/// confirms all writes that were made before the round began.
///
/// A round normally stops waiting for a slow peer after a timeout, and its writes succeed. That is not safe for a write
/// that *restricts access*: one that creates a private topic, makes a topic private, or takes rights on a private topic
/// away. The client would go on to publish secrets, while the slow peer still lets others read them. Such a write waits
/// longer, and then fails.
struct TopicConfirmations {
    private var round: Round?
    /// The writes that were made after the current round began.
    private var waiting: [Write] = []
    /// For each connection and topic, the latest write that has not been answered yet. If a connection overrides its
    /// own earlier write, that is not a conflict.
    private var latest: [Key: Write] = [:]
    /// For each connection and topic, the local sequence number of the last write that was overridden by another
    /// client. The connection's earlier writes to that topic count as overridden too.
    private var overriddenThrough: [Key: UInt64] = [:]
    /// The peers that did not confirm a round in time. New rounds skip each of these peers until the given time.
    private var lagging: [NodeID: MonotonicTime] = [:]

    /// After this time, a round ends without the peers that have not confirmed it.
    private static let timeout = Duration.seconds(2)
    /// The timeout of a round in which a write restricts access. After this time, that write fails.
    private static let restrictionTimeout = Duration.seconds(10)
    /// How long rounds ignore a peer after a timeout. Otherwise a peer with a full disk would delay every write.
    private static let laggingTime = Duration.seconds(10)
    /// The time between two probes. It doubles with each probe.
    private static let probeInterval = Duration.milliseconds(2)...Duration.milliseconds(128)

    /// A write to the registry, and the request that waits for it.
    struct Write {
        let reply: Reply
        let topic: TopicWrite
        let connection: ConnectionID
        let reference: RequestReference
        /// Whether the write sets a private permission mask that may take rights away.
        let removesRights: Bool
        /// True if the round timed out before a reachable peer confirmed it.
        var isInDoubt = false

        fileprivate var restrictsAccess: Bool {
            guard case .topicCreated = reply else { return removesRights }
            return topic.definition.settings.permission.isPrivate
        }

        fileprivate var key: Key { Key(connection: connection, topic: topic.definition.name) }

        /// Whether the topic's current definition, `actual`, still matches this write. Always true for a deletion.
        fileprivate func isInEffect(in actual: TopicDefinition?) -> Bool {
            if case .topicDestroyed = reply { return true }
            guard let actual else { return false }
            return actual.isCreated(like: topic.definition) && actual.settings == topic.definition.settings
        }
    }

    fileprivate struct Key: Hashable {
        let connection: ConnectionID
        let topic: TopicName
    }

    private struct Round {
        let id: RequestID
        let writes: [Write]
        /// The position of this node's last registry record when the round began.
        let position: UInt64
        let start: MonotonicTime
        let restrictsAccess: Bool
        /// The peers that have not confirmed the round. A peer's value is nil until the peer answers that it has this
        /// node's registry records up to `position`. The value then holds that answer, until this node has also
        /// received the peer's records.
        var unconfirmed: [NodeID: RegistryProgress?]
        var interval = probeInterval.lowerBound

        /// Whether the round lacks the confirmation of a peer that is able to give it. A peer with a full disk cannot
        /// answer, but it creates no topics and stores no new messages either.
        func lacksConfirmation(among peers: Peers) -> Bool {
            unconfirmed.contains { node, progress in progress != nil || !peers.unwritable.contains(node) }
        }
    }

    /// Whether no write is waiting for its confirmation.
    var isEmpty: Bool { latest.isEmpty }

    /// Adds a write. It is confirmed by the next round that begins.
    ///
    /// - Parameter replaced: the topic's definition before the write; nil if the topic did not exist.
    mutating func append(_ write: Write, replacing replaced: TopicDefinition?, _ turn: inout Turn) {
        if let previous = latest[write.key], !previous.isInEffect(in: replaced) {
            overriddenThrough[write.key] = previous.topic.sequence
        }
        if round == nil { turn.schedule(.topicConfirmations, at: .zero) }
        waiting.append(write)
        latest[write.key] = write
    }

    /// Notes a peer's answer to a probe.
    mutating func recordAnswer(_ progress: RegistryProgress, _ turn: inout Turn) {
        let node = progress.origin.node
        guard let round, progress.probe.id == round.id, case .some(.none) = round.unconfirmed[node] else { return }
        guard progress.isCaughtUp else { return }
        self.round?.unconfirmed[node] = progress
        if self.round?.unconfirmed.values.contains(nil) == false { turn.schedule(.topicConfirmations, at: .zero) }
    }

    /// Handles a probe that could not be delivered. If the cluster has a node that is too old to read probes, the round
    /// stops waiting for this probe's peer.
    ///
    /// If all nodes can read probes, the round keeps waiting. The probe may have been lost because the queue to the
    /// peer is full, and that is no reason to skip the confirmation.
    mutating func lost(_ probe: RegistryProbe, lowestWireVersion: UInt8, _ turn: inout Turn) {
        guard let round, probe.id == round.id, lowestWireVersion < WireVersions.topicConfirmations else { return }
        self.round?.unconfirmed[probe.peer] = nil
        turn.schedule(.topicConfirmations, at: .zero)
    }

    /// Begins a round, or continues the current one. If the round ends, returns its writes; otherwise an empty array.
    mutating func advance(on loop: Int, _ peers: Peers, _ ledger: any Ledger, _ turn: inout Turn) -> [Write] {
        var current = round ?? askPeers(on: loop, peers, ledger, &turn)
        current.unconfirmed = current.unconfirmed.filter { node, progress in
            peers.reaches(node) && progress.map { ledger.registryPosition(of: $0.origin) < $0.position } ?? true
        }
        let isInDoubt = current.restrictsAccess && current.lacksConfirmation(among: peers)
        let deadline = current.start + (isInDoubt ? Self.restrictionTimeout : Self.timeout)
        guard !current.unconfirmed.isEmpty, turn.now.monotonic < deadline else {
            for node in current.unconfirmed.keys { lagging[node] = turn.now.monotonic + Self.laggingTime }
            if !waiting.isEmpty { turn.schedule(.topicConfirmations, at: .zero) }
            round = nil
            return current.writes.map { write in
                var write = write
                write.isInDoubt = isInDoubt
                return write
            }
        }
        for node in current.unconfirmed.filter({ $0.value == nil }).keys.sorted() {
            let probe = RegistryProbe(id: current.id, peer: node, position: current.position)
            turn.emit(.peerMessage(.registryProbe(probe), to: node, loop: 0))
        }
        turn.schedule(.topicConfirmations, at: min(turn.now.monotonic + current.interval, deadline))
        current.interval = min(current.interval * 2, Self.probeInterval.upperBound)
        round = current
        return []
    }

    /// Forgets a write whose round has ended. Returns a refusal in these cases:
    /// - Another client's write has overridden it.
    /// - It restricts access, and a reachable peer has not confirmed it.
    ///
    /// - Parameter actual: the topic's current definition; nil if the topic does not exist.
    mutating func complete(_ write: Write, actual: TopicDefinition?) -> Refusal? {
        let last = latest[write.key] ?? write
        let isOverridden = overriddenThrough[write.key].map { write.topic.sequence <= $0 } ?? false
        if last.topic.sequence == write.topic.sequence {
            latest[write.key] = nil
            overriddenThrough[write.key] = nil
        }
        if case .topicDestroyed = write.reply { return nil }
        let name = write.topic.definition.name
        guard isOverridden || !last.isInEffect(in: actual) else {
            guard write.isInDoubt, write.restrictsAccess else { return nil }
            return write.removesRights ? .unconfirmedPermission(name) : .unconfirmedCreation(name)
        }
        // Refuse an overridden creation with `topicExists`. A retry would get the same error, and clients that always
        // try to create their topic expect it.
        if case .topicCreated = write.reply, actual != nil { return .topicExists(name) }
        return .changedConcurrently(name)
    }

    private mutating func askPeers(on loop: Int, _ peers: Peers, _ ledger: any Ledger, _ turn: inout Turn) -> Round {
        let now = turn.now.monotonic
        lagging = lagging.filter { $0.value > now }
        let restrictsAccess = waiting.contains { $0.restrictsAccess }
        let awaited = peers.reachable.filter {
            lagging[$0] == nil || (restrictsAccess && !peers.unwritable.contains($0))
        }
        defer { waiting = [] }
        return Round(
            id: RequestID(origin: ledger.origin, loop: loop, number: turn.nextNumber()), writes: waiting,
            position: ledger.registryPosition(of: ledger.origin),
            start: now, restrictsAccess: restrictsAccess,
            unconfirmed: Dictionary(uniqueKeysWithValues: awaited.map { ($0, nil) }))
    }
}

extension PermissionMask {
    /// Whether some users may not read the topic.
    var isPrivate: Bool { !guest.contains(.read) }
}

extension TopicDefinition {
    /// Whether both definitions agree in the properties that are fixed at creation. This lets both requests succeed if
    /// two nodes create the same topic with equal definitions.
    fileprivate func isCreated(like other: TopicDefinition) -> Bool {
        kind == other.kind && durability == other.durability && owner == other.owner && groups == other.groups
    }
}

extension Refusal {
    /// The error for a client whose registry write was overridden by another client.
    package static func changedConcurrently(_ name: TopicName) -> Refusal {
        .unavailable("another client changed or deleted topic \"\(name)\" at the same time: check it and try again")
    }

    /// The error for a client whose new private topic is unconfirmed: another user may have created it on a peer too.
    package static func unconfirmedCreation(_ name: TopicName) -> Refusal {
        .unavailable(
            "topic \"\(name)\" was created, but a slow node may have another user's topic with this name: "
                + "check the owner when the cluster has caught up")
    }

    /// The error for a client whose change of permissions is in effect on this node, but perhaps not on a peer.
    package static func unconfirmedPermission(_ name: TopicName) -> Refusal {
        .unavailable(
            "the permission of topic \"\(name)\" was changed, but a slow node may still apply the old one: "
                + "repeat the request until it succeeds")
    }
}

/// Asks a peer whether it has the sender's registry records up to a position.
package struct RegistryProbe: Equatable, Sendable {
    let id: RequestID
    let peer: NodeID
    let position: UInt64

    /// Builds the answer to this probe. Runs on the peer, with the peer's `ledger`.
    func answer(from ledger: any Ledger) -> RegistryProgress {
        // Check for the sender's records first, and read this node's position afterwards. That position then covers
        // everything that this node wrote before it received the sender's records.
        let isCaughtUp = ledger.registryPosition(of: id.origin) >= position
        return RegistryProgress(
            probe: self, isCaughtUp: isCaughtUp, origin: ledger.origin,
            position: ledger.registryPosition(of: ledger.origin))
    }
}

/// A peer's answer to a ``RegistryProbe``.
package struct RegistryProgress: Equatable, Sendable {
    let probe: RegistryProbe
    /// Whether the peer has the records that the probe asks about.
    let isCaughtUp: Bool
    let origin: Origin
    /// The position of the peer's own last registry record.
    let position: UInt64
}

extension RegistryProbe {
    func encode(into writer: inout ByteWriter) {
        writer.request(id)
        writer.u64(peer.rawValue)
        writer.varint(position)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        (id, peer, position) = (try reader.request(), NodeID(rawValue: try reader.u64()), try reader.varint())
    }
}

extension RegistryProgress {
    func encode(into writer: inout ByteWriter) {
        probe.encode(into: &writer)
        writer.u8(isCaughtUp ? 1 : 0)
        writer.u64(origin.node.rawValue)
        writer.u64(origin.epoch.rawValue)
        writer.varint(position)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        (probe, isCaughtUp) = (try RegistryProbe(from: &reader), try reader.count(upTo: 1) == 1)
        (origin, position) = (try reader.origin(), try reader.varint())
    }
}
