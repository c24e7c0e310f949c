import Model

/// Delays the reply to a topic's creation, change or deletion until the reachable peers have confirmed it.
///
/// Each node writes to the topic registry without asking the others, so one write can override a concurrent one.
/// Without the delay, a client could be told that its topic is private, while a write on another node has made it
/// public.
///
/// A peer has confirmed a write when both of these are true:
/// - The peer has received the write, and so uses the new permissions.
/// - This node has every registry record that the peer wrote up to that moment. So no conflicting write is still on its
///   way.
///
/// Confirmation happens in rounds, one at a time. Each round sends a ``RegistryProbe`` to the peers, and covers all
/// writes that were made before the round began.
///
/// If a peer is too slow, the round times out and its writes succeed anyway. The exception is a write that *restricts
/// access*: it creates a private topic, makes a topic private, or reduces the rights on a private topic. Such a write
/// waits longer and then fails. Reporting success would be unsafe: the client might publish secrets while the slow peer
/// still lets others read them.
struct TopicConfirmations {
    private var round: Round?
    /// The writes that wait for the next round of confirmation, because the current round had already begun.
    private var waiting: [Write] = []
    /// For each connection and topic, the latest write that has not been answered yet. A client may overwrite its own
    /// earlier write, and that must not be reported as a conflict.
    private var latest: [Key: Write] = [:]
    /// For each connection and topic, the local sequence number of the last write that another client has overwritten.
    /// The connection's earlier writes to that topic count as overwritten too.
    private var overriddenThrough: [Key: UInt64] = [:]
    /// The peers that recently failed to confirm writes in time. The value says when this node may ask the peer again.
    private var lagging: [NodeID: MonotonicTime] = [:]

    /// How long to wait for the peers to confirm a write. Slower peers are skipped.
    private static let timeout = Duration.seconds(2)
    /// How long to wait for the peers to confirm a write that restricts access. After this time, the write fails.
    private static let restrictionTimeout = Duration.seconds(10)
    /// After a peer has timed out, writes do not wait for that peer for this long. Otherwise a peer with a full disk
    /// would delay every write.
    private static let laggingTime = Duration.seconds(10)
    /// The time between two probes. It doubles with each probe.
    private static let probeInterval = Duration.milliseconds(2)...Duration.milliseconds(128)

    /// A write to the registry, and the request that waits for it.
    struct Write {
        let reply: Reply
        let topic: TopicWrite
        let connection: ConnectionID
        let reference: RequestReference
        /// Whether the write may take rights away from someone. True only if the new permissions do not let everybody
        /// read the topic.
        let removesRights: Bool
        /// Whether a reachable peer failed to confirm the write before the timeout.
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
        /// The position of this node's newest registry record at the start of this round of confirmations.
        let position: UInt64
        let start: MonotonicTime
        let restrictsAccess: Bool
        /// The peers that this round is still waiting for. Each peer goes through two stages:
        /// 1. The value is nil. The peer has not yet answered that it has this node's records up to `position`.
        /// 2. The value is the peer's answer, which names the last registry record that the peer wrote. This node waits
        ///    until it has received that record.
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

    /// Adds a write. The write waits for the next round, in which this node asks the peers to confirm its writes.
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

    /// Called when a probe (a request to confirm topic changes) did not reach its peer.
    ///
    /// Normally this node keeps waiting for the peer, because the send queue may just have been full. It stops waiting
    /// only if some node in the cluster is too old to understand probes.
    mutating func lost(_ probe: RegistryProbe, lowestWireVersion: UInt8, _ turn: inout Turn) {
        guard let round, probe.id == round.id, lowestWireVersion < WireVersions.topicConfirmations else { return }
        self.round?.unconfirmed[probe.peer] = nil
        turn.schedule(.topicConfirmations, at: .zero)
    }

    /// Starts or continues a round in which the peers confirm this node's topic changes. If the round ends, returns the
    /// writes that belonged to it. Otherwise returns an empty array.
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

    /// Stops tracking a write after the wait for the peers' confirmations has ended. Returns a refusal in these cases:
    /// - Another client has overridden the write.
    /// - The write restricts access, and a reachable peer has not confirmed it.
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
        // Another client created the topic at the same time, and won. Report `topicExists`, because clients already
        // expect this error when they create a topic. A retry would get the same error.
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
    /// Whether the mask lets only certain users read the topic.
    var isPrivate: Bool { !guest.contains(.read) }
}

extension TopicDefinition {
    /// Whether the two definitions agree on everything that cannot change after creation. If they do, two nodes can
    /// create the topic at the same time, and both requests succeed.
    fileprivate func isCreated(like other: TopicDefinition) -> Bool {
        kind == other.kind && durability == other.durability && owner == other.owner && groups == other.groups
    }
}

extension Refusal {
    /// The error for a client whose change to a topic was overridden by someone else at the same time.
    package static func changedConcurrently(_ name: TopicName) -> Refusal {
        .unavailable("another client changed or deleted topic \"\(name)\" at the same time: check it and try again")
    }

    /// The error for a client that has created a private topic, if a peer does not confirm the creation in time.
    /// Another user might have created a topic with the same name on that peer. So this node cannot promise that the
    /// topic is private.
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

    /// Builds the answer to this probe. The peer that received the probe calls this method with its own `ledger`.
    func answer(from ledger: any Ledger) -> RegistryProgress {
        // The order matters. First check whether the sender's records have arrived. Only then look up the position of
        // this node's own last registry record. That position then covers everything that this node wrote to the
        // registry before it caught up.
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
    /// The position of the last registry record that the peer itself wrote.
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
