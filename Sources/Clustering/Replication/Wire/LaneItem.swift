import Model

/// An item in a frame.
package enum LaneItem: Sendable {
    /// Starts a session. The version vector says which records the sender has synced to disk. The epoch identifies the
    /// sender's process.
    case start(VersionVector, epoch: Epoch)
    /// A record. It is sent in three cases: the sender wrote it, the receiver has requested it, or it is part of a
    /// snapshot of the cluster metadata.
    case record(Record)
    /// Tells the receiver that the records in this range no longer exist.
    case absent(AbsentRange)
    /// Tells the receiver which records the sender has synced to disk. Nodes normally exchange only a hash (digest) of
    /// this information. They send it in full when their hashes differ.
    case vector(VersionVector)
    /// Asks for the records that one process wrote. Each record belongs to a bucket, which is chosen by a hash of the
    /// record's topic. For each bucket, `after` holds the position of the last record that the asking node already has.
    case pull(Origin, after: [UInt64])
    /// Ends the answer to a `pull` request. If the requesting node still lacks records, it sends another `pull`.
    case pulled(Origin)
    /// A heartbeat. When node A sends it to node B, it describes what A has:
    ///
    /// - `digest` is a hash that summarizes the records on A's disk. It covers only records whose writer has exited or
    ///   is unreachable.
    /// - `interest` says which version of B's subscription filters A has.
    /// - `presence` says which version of B's presence list A has.
    case pulse(digest: UInt64, interest: UInt64, presence: UInt64?)
    /// Tells the receiver how the sender's subscription filters changed from version `base` to `version`. If `base` is
    /// 0, `added` is the complete list.
    case interest(base: UInt64, version: UInt64, added: [TopicFilter], removed: [TopicFilter])
    /// The answer to an `interest` item. It confirms that the answering node has applied the change of filters. That
    /// node may now forward additional memory topics; `highWatermarks` holds the latest offset of each.
    case interestConfirmed(version: UInt64, highWatermarks: [HighWatermark])
    /// How many subscribers each topic has on the sender's node. Topics without subscribers are left out.
    ///
    /// A long list is split into several items. Each item after the first repeats the last topic of the previous item,
    /// with a count of 0. This tells the receiver that the list continues.
    case subscribers([TopicName: UInt64])
    /// The last offsets in the sender's memory topics. Each message up to these offsets has either been sent, or can be
    /// requested from the sender's ring buffers.
    case highWatermarks([HighWatermark])
    /// Asks the receiver for a memory topic's messages after this offset. The receiver reads them from its ring buffer
    /// of recent messages.
    case fetch(MemoryPartition, after: UInt64)
    /// Offsets that the sender's ring buffer no longer has.
    case lost(MemoryPartition, ClosedRange<UInt64>)
    /// Ends the answer to a `fetch` request. If the receiver still lacks messages, it asks again.
    case fetched(MemoryPartition)
    /// Presence changes on the sender's node since version `base`. Each change increments the version.
    case presence(base: UInt64, [PresenceChange])
    /// One part of the sender's full presence set. Together, the parts replace what the receiver has.
    case presenceSet(version: UInt64, isFirst: Bool, isLast: Bool, [(key: PresenceKey, entry: PresenceEntry)])
    /// A message from an event loop on the sending node to event loop number `loop` on the receiving node. Only event
    /// loops can decode the bytes.
    case peerMessage(loop: Int, [UInt8])
    /// Asks a peer for records that the requesting node has lost because its log is damaged.
    case repair(AbsentRange)
    /// Ends the answer to a repair request. The sender has sent all the records that it holds in this range.
    case repaired(AbsentRange)
    /// The time on the sender's clock.
    case clock(WallTime)
    /// Tells the receiver that it need not sync this frame's records to disk at once, because no publisher is waiting
    /// for them. Always the last item of its frame.
    case deferSync
    /// The sender is above its memory limit. It repeats the item for as long as this lasts.
    case shortOfMemory(ShortageSeverity)
    /// Asks the receiver to send the probe back at once.
    case probe(LossProbe)
    /// The answer to a `probe`. The acknowledgement in the same frame covers everything that arrived before the probe.
    case probeEcho(LossProbe)
    /// The sender is getting bytes from the receiver, even if it has no further complete frame to acknowledge.
    case receiving
}

/// Finds out whether unacknowledged frames were lost, or are merely slow.
///
/// A connection delivers frames in order. So when a probe arrives, each earlier frame has either arrived or is lost.
package struct LossProbe: Sendable {
    /// The number of the last frame that was sent before the probe.
    let lastFrame: UInt64
    /// How many times the sender had resent frames before the probe. A probe says nothing about later copies.
    let resendCount: UInt64
}

extension LaneItem {
    /// Returns a record of a registry snapshot. It has no position, so the receiver can merge it at any time.
    static func snapshot(_ body: Record.Body, _ stamp: Stamp) -> LaneItem {
        .record(Record(origin: stamp.origin, slot: .system, position: 0, time: stamp.time, seen: 0, body: body))
    }

    /// Returns the records of a registry snapshot that describe one topic.
    static func snapshot(of topic: TopicEntry) -> [LaneItem] {
        topic.snapshotChanges.map { LaneItem.snapshot(.topic($0.change), $0.stamp) }
    }

    /// Whether the item starts a session.
    var isStart: Bool {
        if case .start = self { true } else { false }
    }

    /// The lowest version of the wire format that supports the item.
    var needs: UInt8 {
        switch self {
        case .record(let record): record.needs
        case .presence, .presenceSet: WireVersions.presence
        case .peerMessage: WireVersions.peerMessages
        case .repair, .repaired: WireVersions.repairs
        case .clock: WireVersions.clocks
        case .deferSync: WireVersions.deferredSyncs
        case .shortOfMemory(.low): WireVersions.memoryShortages
        case .shortOfMemory: WireVersions.shortageSeverities
        case .probe, .probeEcho, .receiving: WireVersions.lossProbes
        default: WireVersions.spoken.lowest
        }
    }

    /// The maximum number of filters, high watermarks or counts in an item.
    package static let maximumEntries = 65_536
    /// The maximum number of topics for which a peer's subscriber counts are kept.
    package static let maximumSubscribedTopics = 1_048_576
    /// The maximum number of entries in a `highWatermarks` item. The limit ensures that the item fits into a frame.
    static let maximumHighWatermarks = 256
}

extension Record {
    /// The lowest version of the wire format in which this record can be sent.
    var needs: UInt8 {
        switch body {
        case .departure: WireVersions.departures
        case .message(let message) where message.metadata != nil: WireVersions.contentTypes
        case .message(let message) where message.row != nil: WireVersions.rows
        case .schedule(.created(let schedule)) where schedule.readers != nil: WireVersions.scheduleReaders
        case .schedule: WireVersions.schedules
        case .purge: WireVersions.purges
        case .message, .topic, .member: WireVersions.spoken.lowest
        }
    }

    /// Converts the record for a peer that uses the given version of the wire format.
    ///
    /// In older versions, a topic change has no owner field, so this method drops the owner. Holding the record back
    /// until the peer is upgraded would be worse, because all later permission changes would wait behind it.
    func readable(in version: UInt8) -> Record {
        guard version < WireVersions.ownersInChanges,
            case .topic(.changed(let name, let generation, let revision, let settings, _?)) = body
        else { return self }
        return with(.topic(.changed(name, generation: generation, revision: revision, settings: settings)))
    }
}
