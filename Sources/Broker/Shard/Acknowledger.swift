import DequeModule
import Model

/// Holds replies back until their writes are on disk, or on a majority of the replicas.
package final class Acknowledger {
    /// How many replies are sent before the event loop serves its sockets again.
    private static let repliesPerRound = 4_096

    private let context: ShardContext
    private var acknowledgements: PendingAcknowledgements
    /// The replies whose writes are durable, but that must wait for a later round. The limit on a connection's pending
    /// requests bounds this queue. The replies for closed connections are dropped when their turn comes.
    private var ready = Deque<PendingAcknowledgements.Entry>()

    package init(context: ShardContext) {
        self.context = context
        acknowledgements = PendingAcknowledgements(
            storedThrough: context.topics.deliveredThrough, limit: context.settings.acknowledgementLimit)
    }

    /// Whether any reply is waiting for a sync to this node's disk.
    var awaitsStorage: Bool { acknowledgements.awaitsStorage }

    /// Whether any write is waiting for a majority of the replicas.
    var awaitsReplicas: Bool { acknowledgements.awaitsReplicas }

    /// Sends the reply to a write as soon as the write is as durable as the client requested.
    package func awaitDurability(
        _ level: Acknowledgement, _ sequence: UInt64, _ content: consuming PendingAcknowledgements.Content,
        _ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn
    ) {
        let entry = acknowledgements.append(content, level, of: sequence, connection, reference, &turn)
        acknowledgements.dropAbandonedReplies { [context] in context.sessions.index(of: $0) != nil }
        guard let entry else { return }
        if ready.isEmpty { acknowledge(entry, &turn) } else { ready.append(entry) }
    }

    /// Sends replies in order. When a slow replica catches up, hundreds of thousands can be ready at once, so a long
    /// list is sent in rounds.
    private func acknowledge(_ entries: [PendingAcknowledgements.Entry], _ turn: inout Turn) {
        guard ready.isEmpty else { return ready.append(contentsOf: entries) }
        for entry in entries.prefix(Self.repliesPerRound) { acknowledge(entry, &turn) }
        guard entries.count > Self.repliesPerRound else { return }
        ready.append(contentsOf: entries[Self.repliesPerRound...])
        turn.schedule(.readyAcknowledgements, at: turn.now.monotonic + TopicWork.pause)
    }

    /// Sends the next round of the replies that are ready.
    func roundIsDue(_ turn: inout Turn) {
        for _ in 0..<min(ready.count, Self.repliesPerRound) { acknowledge(ready.removeFirst(), &turn) }
        if ready.isEmpty {
            ready = Deque()  // Releases the memory.
        } else {
            turn.schedule(.readyAcknowledgements, at: turn.now.monotonic + TopicWork.pause)
        }
    }

    private func acknowledge(_ entry: PendingAcknowledgements.Entry, _ turn: inout Turn) {
        switch entry.content {
        case .announcement(let announcement): turn.schedule(.interest(announcement), at: .zero)
        case .consumerRecord(let holder): turn.send(.saved(holder.id, nil), to: holder)
        case .reply(let reply):
            guard let sessionIndex = context.sessions.index(of: entry.connection) else { return }
            context.sessions[sessionIndex].completeDeferredReply()
            if case .published(let topic, let receipt, let level) = reply {
                if level == .replicated,
                    let refusal = replacementRefusal(of: receipt, in: topic, publishedAt: entry.startTime)
                {
                    return turn.refuse(refusal, entry.connection, entry.reference)
                }
                if entry.reference.wantsReply {
                    context.counters.latencies.noteAcknowledgement(level, since: entry.startTime)
                }
            }
            turn.answer(reply, entry.connection, entry.reference)
        }
    }

    /// Returns an error if a message went to a deleted topic, although its publisher may have meant the new one.
    ///
    /// A peer that has the new topic sends it before it confirms the message. This loop may be behind, so it must ask
    /// the ledger.
    private func replacementRefusal(
        of receipt: Receipt, in name: TopicName, publishedAt start: MonotonicTime
    ) -> Refusal? {
        guard context.ledger.lastTopicChange > receipt.sequence, let topic = context.ledger.definition(of: name),
            topic.generation > receipt.partition.generation, topic.creator != context.ledger.origin
        else { return nil }
        // The new topic's node waits for this one before it answers its client. If it was still waiting, the publish
        // was concurrent, and counts as the earlier of the two. Refusing it would disconnect an MQTT publisher.
        let window: Duration = TopicConfirmations.concurrencyWindow
        let recovery: MonotonicTime? = context.peers.lastRecovery
        let wasCutOff: Bool = recovery.map { start < $0 + window } ?? false
        let isRecent: Bool = receipt.time.wall - topic.created.wall < window
        if isRecent, !wasCutOff, context.peers.reaches(topic.creator.node) { return nil }
        return .notReplicated(
            "topic \"\(name)\" was deleted and created again, and the new topic does not have this message")
    }

    /// Fails the writes that have waited too long for their acknowledgement.
    ///
    /// - Parameter abandon: called to cancel a new subscription that depends on one of the failed writes.
    func expire(_ turn: inout Turn, abandon: (SubscribeTask.ID, Refusal, inout Turn) -> Void) {
        let limit = context.settings.acknowledgementLimit.components.seconds
        let advice = "within \(limit) s: the outcome is unknown, a retry with the same messageId is safe"
        let (stored, replicated) = acknowledgements.removeExpired(&turn)
        for entry in stored { fail(entry, .internal("not stored on this node's disk \(advice)"), &turn, abandon) }
        for entry in replicated {
            fail(entry, .notReplicated("not replicated to a majority \(advice)"), &turn, abandon)
        }
    }

    private func fail(
        _ entry: PendingAcknowledgements.Entry, _ refusal: Refusal, _ turn: inout Turn,
        _ abandon: (SubscribeTask.ID, Refusal, inout Turn) -> Void
    ) {
        switch entry.content {
        case .announcement(let announcement):
            for task in context.subscriptions.interestFailed(announcement) { abandon(task, refusal, &turn) }
        case .consumerRecord(let holder):
            let reason = "the consumer was not replicated to a majority in time: the outcome is unknown, try again"
            turn.send(.saved(holder.id, .unavailable(reason)), to: holder)
        case .reply:
            guard let sessionIndex = context.sessions.index(of: entry.connection) else { return }
            context.sessions[sessionIndex].completeDeferredReply()
            turn.refuse(refusal, entry.connection, entry.reference)
        }
    }

    /// Sends the pending replies for writes up to `sequence`, which are now on disk.
    package func stored(through sequence: UInt64, _ turn: inout Turn) {
        acknowledge(acknowledgements.stored(through: sequence), &turn)
    }

    /// Sends the pending replies for writes up to `sequence`, which are now replicated.
    package func replicated(through sequence: UInt64, _ turn: inout Turn) {
        acknowledge(acknowledgements.replicated(through: sequence), &turn)
    }
}
