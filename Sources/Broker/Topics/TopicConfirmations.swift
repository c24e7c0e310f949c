import Model

/// Delays the reply to a topic's creation, change or deletion until the reachable peers have confirmed it.
///
/// Each node writes to the topic registry without asking the others, so one write can override a concurrent one.
/// Without the delay, a client could be told that its topic is private, while a write on another node has made it
/// public.
///
/// A peer has confirmed a write when both of these are true:
/// - The peer has received the write, and so checks permissions against it.
/// - This node has every registry record that the peer wrote before then, so no conflicting write is still on its way.
///
/// Confirmation happens in rounds, one at a time. Each round sends a ``RegistryProbe`` to the peers, and covers all
/// writes that were made before the round began.
///
/// If a peer is too slow, the round times out and its writes succeed anyway. The exception is a write that *restricts
/// access*: it creates a private topic, makes a topic private, or reduces the rights on a private topic. Such a write
/// waits longer and then fails. If it succeeded, the client might publish secrets that others can still read on the
/// slow peer.
struct TopicConfirmations {
    private var round: Round?
    /// The writes that were made after the current round began.
    private var waiting: [Write] = []
    /// The latest unanswered write of each connection to each topic. It is used to tell a real conflict from a
    /// connection that overwrites its own earlier write.
    private var latest: [Key: Write] = [:]
    /// For each connection and topic, a local sequence number. The connection's writes up to this number have been
    /// overridden by another client.
    private var overriddenThrough: [Key: UInt64] = [:]
    /// The peers that recently failed to confirm writes in time. Each is not asked again until the given time.
    private var lagging: [NodeID: MonotonicTime] = [:]

    /// How long to wait for the peers to confirm a write. Slower peers are skipped.
    private static let timeout = Duration.seconds(2)
    /// How long to wait for the peers to confirm a write that restricts access. After this time, the write fails.
    private static let restrictionTimeout = Duration.seconds(10)
    /// After a peer times out, writes do not wait for it for this long. Otherwise a peer with a full disk would delay
    /// every write.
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
        /// True if the wait timed out while the confirmation of a reachable peer was still missing.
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
        /// The peers that have not confirmed the round. Each peer goes through two steps:
        /// 1. The value is nil while this node waits to hear that the peer has its records up to `position`.
        /// 2. The value is the peer's answer while this node waits to receive the peer's own records.
        var unconfirmed: [NodeID: RegistryProgress?]
        var interval = probeInterval.lowerBound

        /// Whether a confirmation is still missing. A peer with a full disk cannot answer, and is ignored. That is
        /// safe, because such a peer cannot create topics or store messages either.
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

    /// Handles a confirmation request (a probe) that did not reach its peer.
    ///
    /// Normally, the round keeps waiting, because the cause may be just a full send queue. But if the cluster has a
    /// node that is too old to understand probes, the round stops waiting for that peer.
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
        // The client lost a race to create the topic. Report `topicExists`, as a retry would. Clients that create their
        // topic without checking first already expect this error.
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
    /// Whether both definitions have the same values for the properties that are fixed at creation. If so, two nodes
    /// can create the topic at the same time, and both requests succeed.
    fileprivate func isCreated(like other: TopicDefinition) -> Bool {
        kind == other.kind && durability == other.durability && owner == other.owner && groups == other.groups
    }
}

extension Refusal {
    /// The error for a client whose registry write was overridden by another client.
    package static func changedConcurrently(_ name: TopicName) -> Refusal {
        .unavailable("another client changed or deleted topic \"\(name)\" at the same time: check it and try again")
    }

    /// The error when a client has created a private topic, but a peer has not confirmed it in time. Another user may
    /// have created a topic with the same name on that peer.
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
        // The order matters: check for the sender's records first, then read this node's position. This way, the
        // position includes every record that this node wrote before the sender's records arrived.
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
