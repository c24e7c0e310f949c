import DequeModule
import Model

/// Tells a peer that it is publishing to a topic that was deleted and created again.
///
/// Such a message belongs to the deleted topic, so no node will keep it. The peer must learn this before it confirms
/// the message as `replicated`, but the deletion may be stuck behind other records, or on another link. So this node
/// sends a *correction* ahead of its records: a snapshot of the topic. Until the peer has received the correction, this
/// node does not report the message as synced.
///
/// Corrections are sent in rounds. A round starts when the peer has received the previous one.
struct TopicCorrections {
    /// The maximum number of topics in a round. The messages of further topics cause no correction.
    private static let maximumTopics = 4_096

    private struct Round {
        /// The local sequence number of the first message that waits for this round.
        let firstSequence: UInt64
        var unsent: Deque<LaneItem>
        /// The number of the last frame that carried an item of this round.
        var lastFrame: UInt64 = 0
    }

    private var round: Round?
    private var nextTopics: Set<TopicName> = []
    /// The local sequence number of the first message that waits for the next round.
    private var nextFirstSequence = UInt64.max

    /// Whether no correction is queued or in flight.
    var isEmpty: Bool { round == nil && nextTopics.isEmpty }

    /// The highest local sequence number that this node may report to the peer as synced.
    var syncLimit: UInt64 { (round?.firstSequence ?? nextFirstSequence) - 1 }

    /// Queues a correction if the peer's message belongs to a topic that a newer one has replaced.
    mutating func check(_ message: Message, sequence: UInt64, ledger: any ReplicaLedger) {
        // Clients cannot publish to system topics, and a dead-letter topic must not arrive before its source.
        guard !message.topic.isSystem, nextTopics.count < Self.maximumTopics, !nextTopics.contains(message.topic),
            let entry = ledger.topicEntry(message.topic), entry.ended >= message.generation, Self.canSend(entry)
        else { return }
        nextTopics.insert(message.topic)
        nextFirstSequence = min(nextFirstSequence, sequence)
    }

    /// Whether a topic exists, and may overtake other records. A table whose settings have changed may not: if the
    /// change granted access, the peer would show rows that were overwritten or deleted before it.
    private static func canSend(_ entry: TopicEntry) -> Bool {
        guard let topic = entry.live else { return false }
        return topic.kind == .stream || entry.lastChange == nil
    }

    /// Ends the current round if the peer has received it, and starts the next.
    mutating func advance(window: SendWindow, ledger: any ReplicaLedger) {
        if let current = round, current.unsent.isEmpty, window.isReceived(current.lastFrame) { round = nil }
        guard round == nil, !nextTopics.isEmpty else { return }
        var items = Deque<LaneItem>()
        for name in nextTopics.sorted() {
            guard let entry = ledger.topicEntry(name), Self.canSend(entry) else { continue }
            // A snapshot starts with the deletion. Send it last, so that the peer never finds the name unused. Only
            // older builds need the deletion: for newer ones, the creation ends the earlier generations.
            let snapshot: [LaneItem] = LaneItem.snapshot(of: entry)
            items.append(contentsOf: snapshot.dropFirst())
            items.append(contentsOf: snapshot.prefix(1))
        }
        if !items.isEmpty { round = Round(firstSequence: nextFirstSequence, unsent: items) }
        (nextTopics, nextFirstSequence) = ([], .max)
    }

    /// Moves as many unsent items as fit into the frame with the number `frame`.
    mutating func fill(_ body: inout FrameBody, frame: UInt64) {
        while !body.isFull, let item = round?.unsent.popFirst() {
            body.append(item)
            round?.lastFrame = frame
        }
    }
}
