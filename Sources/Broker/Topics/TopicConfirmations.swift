import Model

/// Delays the reply to a topic's creation, change or deletion until the reachable peers have confirmed it.
///
/// Each node writes to the topic registry without asking the others, so one write can override a concurrent one.
/// Without the delay, a client could be told that its topic is private, while a write on another node has made it
/// public.
///
/// A peer has confirmed a write when both of these are true:
/// - The peer has received the write, and so uses the new permissions. For a private mask, the peer must also have the
///   topic's creation, which may come from a third node.
/// - This node has every registry record that the peer wrote up to that moment. So no conflicting write is still on its
///   way. For a private mask, this includes the changes that the peer holds from its earlier runs and from third nodes.
///
/// Confirmation happens in rounds, one at a time. Each round sends a ``RegistryProbe`` to the peers, and covers all
/// writes that were made before the round began.
///
/// If a peer is too slow, the round times out and its writes succeed anyway. The exception is a write that *restricts
/// access*: it creates a private topic, or sets a private mask on a topic that already exists. Such a write
/// waits longer and then fails. Reporting success would be unsafe: the client might publish secrets while the slow peer
/// still lets others read them. Such a write also waits for unreachable peers, until they are declared dead. A client
/// can make a peer unreachable for a while, just by keeping it busy. It can even get a peer declared dead by flooding
/// its gossip port, so the write also waits for dead peers until they have been silent for 8 s. By then, a
/// stalled peer refuses writes.
///
/// A write that *reuses a name* creates a topic that has existed before. It waits only for the usual timeout, but skips
/// no peer that may be serving clients. Such a peer still adds messages to the old topic. It may confirm them only
/// while the creation is unanswered (``concurrencyWindow``).
struct TopicConfirmations {
    private var round: Round?
    /// The writes that wait for the next round of confirmation, because the current round had already begun.
    private var waiting: [Write] = []
    /// For each connection and topic, the latest write that has not been answered yet. It shows whether a client has
    /// overwritten its own earlier write, which does not count as a conflict.
    private var latest: [Key: Write] = [:]
    /// Remembers which writes to a topic's definition were overwritten by another client. For each connection and
    /// topic, the value is a local sequence number. All of the connection's writes up to that number count as
    /// overwritten.
    private var overriddenThrough: [Key: UInt64] = [:]
    /// The peers that recently failed to confirm writes in time. The value says when this node may ask the peer again.
    private var lagging: [NodeID: MonotonicTime] = [:]

    /// How long to wait for the peers to confirm a write. Slower peers are skipped.
    private static let timeout = Duration.seconds(2)
    /// For this long after a topic was created again, a node that lacks the topic may assume that the creator is still
    /// waiting for its reply. The other half of the timeout allows for differing clocks.
    static let concurrencyWindow: Duration = timeout / 2
    /// How long to wait for the peers to confirm a write that restricts access. After this time, the write fails.
    private static let restrictionTimeout = Duration.seconds(10)
    /// How long writes skip a peer's confirmation after that peer has timed out. Without this grace period, a peer with
    /// a full disk would delay every write.
    ///
    /// A write that restricts access or reuses a name never skips a live peer.
    private static let laggingTime = Duration.seconds(10)
    /// No node waits for another origin's record that is older than this. It may no longer know the position of that
    /// origin, because the log forgets old epochs.
    fileprivate static let maximumAge = Duration.seconds(30 * 86_400)
    /// The time between two probes to a peer. It starts at 2 ms, and doubles after each probe up to 128 ms.
    private static let probeInterval = Duration.milliseconds(2)...Duration.milliseconds(128)

    /// A write to the registry, and the request that waits for it.
    struct Write {
        let reply: Reply
        let topic: TopicWrite
        let connection: ConnectionID
        let reference: RequestReference
        /// Whether this change to the topic may take rights away from someone. Always false if everybody can still read
        /// the topic afterwards.
        let removesRights: Bool
        /// Whether a live peer failed to confirm this write before the timeout. Peers confirm several writes
        /// together, in one round. The flag is set only if at least one of those writes restricts access to a topic.
        var isInDoubt = false

        fileprivate var restrictsAccess: Bool {
            guard case .topicCreated = reply else { return removesRights }
            return topic.definition.settings.permission.isPrivate
        }

        /// Whether the write also waits for peers that are lagging or unreachable.
        fileprivate var awaitsAllPeers: Bool {
            if case .topicCreated = reply, topic.definition.generation > 1 { return true }
            return restrictsAccess
        }

        fileprivate var key: Key { Key(connection: connection, topic: topic.definition.name) }

        /// Whether the topic's current definition, `actual`, still matches the result of this write. Always true if
        /// this write deleted the topic.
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
        /// How far this node had written to the topic registry when the round began. The peers must confirm that they
        /// have this node's registry records up to this position.
        let position: UInt64
        /// See ``RegistryProbe/creators``.
        let creators: [Origin: UInt64]
        let start: MonotonicTime
        let restrictsAccess: Bool
        let awaitsAllPeers: Bool
        /// The peers that this round is still waiting for. Each peer goes through two stages:
        ///
        /// 1. The value is nil: the peer has not yet confirmed that it has this node's records up to `position`.
        /// 2. The value is the peer's answer, which names the peer's latest registry records. The entry is removed
        ///    once those records have reached this node.
        var unconfirmed: [NodeID: RegistryProgress?]
        var interval = probeInterval.lowerBound

        /// Whether a missing confirmation is worth a long wait. A peer that cannot write to its disk is unlikely to
        /// answer soon, and the wait would delay the deletions that free its disk.
        func expectsConfirmation(among peers: Peers) -> Bool {
            unconfirmed.contains { node, progress in progress != nil || !peers.unwritable.contains(node) }
        }
    }

    /// Whether a write must wait, either for peers or behind earlier writes.
    func delays(_ write: Write, _ peers: Peers) -> Bool {
        !latest.isEmpty || !peers.asked(all: write.awaitsAllPeers).isEmpty
    }

    /// Queues a topic's creation, change or deletion. The peers are asked to confirm it in the next round of
    /// confirmations.
    ///
    /// - Parameter replaced: the topic's previous definition; nil if the topic did not exist.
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
    /// If the cluster has a node that is too old to understand probes, this node stops waiting for the peer's answer.
    /// Otherwise it keeps waiting, because the send queue may just have been full.
    mutating func lost(_ probe: RegistryProbe, lowestWireVersion: UInt8, _ turn: inout Turn) {
        guard let round, probe.id == round.id, lowestWireVersion < WireVersions.topicConfirmations else { return }
        self.round?.unconfirmed[probe.peer] = nil
        turn.schedule(.topicConfirmations, at: .zero)
    }

    /// Starts or continues a confirmation round, in which the peers confirm this node's topic changes.
    ///
    /// - Returns: the changes that the round covered, if the round has now ended. Otherwise an empty array.
    mutating func advance(on loop: Int, _ peers: Peers, _ ledger: any Ledger, _ turn: inout Turn) -> [Write] {
        var current = round ?? askPeers(on: loop, peers, ledger, &turn)
        let asked = peers.asked(all: current.awaitsAllPeers)
        current.unconfirmed = current.unconfirmed.filter { node, progress in
            asked.contains(node) && progress.map { $0.isAhead(of: ledger) } ?? true
        }
        let isInDoubt = current.restrictsAccess && !current.unconfirmed.isEmpty
        let waitsLonger = isInDoubt && current.expectsConfirmation(among: peers)
        let deadline = current.start + (waitsLonger ? Self.restrictionTimeout : Self.timeout)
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
        for node in current.unconfirmed.filter({ $0.value == nil }).keys.sorted() where peers.reaches(node) {
            var probe = RegistryProbe(id: current.id, peer: node, position: current.position)
            if ledger.lowestWireVersion >= WireVersions.confirmedCreators { probe.creators = current.creators }
            probe.asksForWriters = current.restrictsAccess && ledger.lowestWireVersion >= WireVersions.topicWriters
            turn.emit(.peerMessage(.registryProbe(probe), to: node, loop: 0))
        }
        turn.schedule(.topicConfirmations, at: min(turn.now.monotonic + current.interval, deadline))
        current.interval = min(current.interval * 2, Self.probeInterval.upperBound)
        round = current
        return []
    }

    /// Stops tracking a write after the wait for the peers' confirmations has ended. Returns a refusal in these cases:
    /// - Another client has overridden the write.
    /// - The write restricts access, and a live peer has not confirmed it.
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
        // Another client created the same topic at the same time, and its creation took effect. Report `topicExists`:
        // clients already handle that error, and a retry would get it too.
        if case .topicCreated = write.reply, actual != nil { return .topicExists(name) }
        return .changedConcurrently(name)
    }

    private mutating func askPeers(on loop: Int, _ peers: Peers, _ ledger: any Ledger, _ turn: inout Turn) -> Round {
        let now = turn.now.monotonic
        lagging = lagging.filter { $0.value > now }
        let restrictsAccess = waiting.contains { $0.restrictsAccess }
        let awaitsAllPeers = waiting.contains { $0.awaitsAllPeers }
        let awaited = peers.asked(all: awaitsAllPeers).filter { awaitsAllPeers || lagging[$0] == nil }
        var creators: [Origin: UInt64] = [:]
        for write in waiting where write.restrictsAccess {
            guard turn.now.wall < write.topic.definition.created.wall + Self.maximumAge else { continue }
            let creator = write.topic.definition.creator
            if creator != ledger.origin { creators[creator] = ledger.registryPosition(of: creator) }
        }
        defer { waiting = [] }
        return Round(
            id: RequestID(origin: ledger.origin, loop: loop, number: turn.nextNumber()), writes: waiting,
            position: ledger.registryPosition(of: ledger.origin), creators: creators,
            start: now, restrictsAccess: restrictsAccess, awaitsAllPeers: awaitsAllPeers,
            unconfirmed: Dictionary(uniqueKeysWithValues: awaited.map { ($0, nil) }))
    }
}

extension Peers {
    /// The peers that must confirm a write: all that may be serving clients, or only the reachable ones.
    fileprivate func asked(all: Bool) -> Set<NodeID> { all ? possiblyServing : Set(reachable) }
}

extension TopicDefinition {
    /// Whether the two definitions have the same kind, durability, owner and groups. These are fixed at creation. If
    /// two nodes create a topic at the same time, both requests succeed only if these properties and the settings
    /// agree.
    fileprivate func isCreated(like other: TopicDefinition) -> Bool {
        kind == other.kind && durability == other.durability && owner == other.owner && groups == other.groups
    }
}

extension Refusal {
    /// The error for a client that tried to change a topic while another client changed or deleted it.
    package static func changedConcurrently(_ name: TopicName) -> Refusal {
        .unavailable("another client changed or deleted topic \"\(name)\" at the same time: check it and try again")
    }

    /// The error to send when a client has created a private topic, but a peer has not confirmed the creation in time.
    ///
    /// Another user might already have created a topic with the same name on that peer. So this node cannot promise
    /// that the topic is private.
    package static func unconfirmedCreation(_ name: TopicName) -> Refusal {
        .unavailable(
            "topic \"\(name)\" was created, but a slow node may have another user's topic with this name: "
                + "check the owner when the cluster has caught up")
    }

    /// The error to send when this node has changed a topic's permissions, but a peer has not confirmed the change.
    package static func unconfirmedPermission(_ name: TopicName) -> Refusal {
        .unavailable(
            "the permission of topic \"\(name)\" was changed, but a slow node may still apply the old one: "
                + "repeat the request until it succeeds")
    }
}

/// Asks a peer whether it has received this node's changes to the topic registry, up to the record at `position`.
package struct RegistryProbe: Equatable, Sendable {
    let id: RequestID
    let peer: NodeID
    let position: UInt64
    /// The other origins that created the changed topics, and how many of their registry records the peer must have. A
    /// peer that has a change but not the creation would still let another user create the topic.
    var creators: [Origin: UInt64] = [:]
    /// Whether the answer must include ``RegistryProgress/writers``.
    var asksForWriters = false

    /// Answers this probe: has the receiving node got the asking node's registry records? This method runs on the
    /// receiving node, and `ledger` is that node's ledger.
    func answer(from ledger: any Ledger, at now: WallTime) -> RegistryProgress {
        // The order matters: compute `isCaughtUp` before reading this node's own registry position. The position in the
        // answer then includes every registry record that this node wrote before it caught up.
        let hasCreations = creators.allSatisfy { ledger.registryPosition(of: $0.key) >= $0.value }
        let isCaughtUp = hasCreations && ledger.registryPosition(of: id.origin) >= position
        var progress = RegistryProgress(
            probe: RegistryProbe(id: id, peer: peer, position: position), isCaughtUp: isCaughtUp, origin: ledger.origin,
            position: ledger.registryPosition(of: ledger.origin))
        if isCaughtUp, asksForWriters {
            progress.writers = ledger.topicWriters(since: now - TopicConfirmations.maximumAge)
        }
        return progress
    }
}

/// A peer's answer to a ``RegistryProbe``.
package struct RegistryProgress: Equatable, Sendable {
    let probe: RegistryProbe
    /// Whether the answering peer has the asking node's registry records, up to the position given in `probe`.
    let isCaughtUp: Bool
    let origin: Origin
    /// The position of the last registry record that the peer wrote in its current run.
    let position: UInt64
    /// The registry positions of the other origins whose topic changes the peer holds. An ended run cannot answer for
    /// itself, but its changes can still override the asking node's.
    var writers: [Origin: UInt64] = [:]

    /// Whether the peer has reported a registry record that `ledger` does not have yet.
    fileprivate func isAhead(of ledger: any Ledger) -> Bool {
        ledger.registryPosition(of: origin) < position
            || writers.contains { ledger.registryPosition(of: $0.key) < $0.value }
    }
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

extension ByteWriter {
    /// Writes a position for each origin. This must be the last field of the message.
    mutating func registryPositions(_ positions: [Origin: UInt64]) {
        for (origin, position) in positions.sorted(by: { $0.key < $1.key }) {
            u64(origin.node.rawValue)
            u64(origin.epoch.rawValue)
            varint(position)
        }
    }
}

extension ByteReader {
    /// Reads a position for each origin from the rest of the message.
    mutating func registryPositions() throws(FormatError) -> [Origin: UInt64] {
        var positions: [Origin: UInt64] = [:]
        while !isAtEnd {
            let (key, value) = (try origin(), try varint())
            positions[key] = value
        }
        return positions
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
