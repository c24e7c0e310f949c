import Broker
import Model

/// Passes presence events and presence lists to a shard. One event can cause thousands of notices, so the work is
/// spread out (``PresenceInbox``). Confined to one event loop.
final class LoopPresence {
    private var inbox = PresenceInbox()

    /// Queues presence events from this node or from a peer. The events first wait until this loop has applied earlier
    /// topic changes.
    ///
    /// - Parameter sequence: the node's last local sequence number when the events were sent to this loop. Topic
    ///   changes after this number do not delay the events.
    func eventsArrived(_ events: [PresenceEvent], sentAt sequence: UInt64 = .max, on loop: FrontLoop) {
        loop.webhooks?.run { $0.presenceChanged(events, at: $1.monotonic, into: &$2) }
        let bytes = events.reduce(0) { $0 + $1.entry.state.count }
        loop.afterDelivering(through: min(loop.ledger.lastTopicChange, sequence), bytes: bytes) {
            self.enqueue(events, on: loop)
        }
    }

    /// Queues a topic's member list behind the presence events that arrived before it.
    func listArrived(_ id: ReadID, of topic: TopicName, _ result: Result<PresenceList, Refusal>, on loop: FrontLoop) {
        inbox.append(.list(id, topic, result))
        processInbox(on: loop)
    }

    /// Queues a notice instead of sending it now. This lets the loop pause while it works through many notices. The
    /// notice is dropped if the session ends before it is sent.
    func postpone(_ notice: Notice, for session: ConnectionID, on loop: FrontLoop) {
        // Schedule `processInbox` to send the notice. If the notice came from a timer, `processInbox` may not be
        // running at the moment.
        if inbox.postpone(notice, for: session) { loop.port.run { $0.presence.processInbox(on: $0) } }
    }

    /// Drops the postponed notices of a session whose subscription has ended.
    func dropNotices(for session: ConnectionID) { inbox.dropNotices(for: session) }

    private func enqueue(_ events: [PresenceEvent], on loop: FrontLoop) {
        loop.port.presence.release(events)
        var routing: [PresenceEvent] = []
        for event in events {
            switch event.key.scope.kind {
            case .member, .subscribers, .typing: inbox.append(.event(event))
            // These events affect which client gets the next request, or the next message of a group. So apply them at
            // once, without queueing them.
            case .responder, .sharingConsumer, .groupMember: routing.append(event)
            }
        }
        loop.callShard { $0.presenceChanged(routing, at: $1, into: &$2) }
        processInbox(on: loop)
        inbox.compactIfLong(subscribers: loop.occupiedTopics.counts)
    }

    private func processInbox(on loop: FrontLoop) {
        while true {
            let start = loop.settings.clock().monotonic
            guard let notices = processNext(on: loop) else { break }
            guard inbox.count(notices: notices, sentIn: loop.settings.clock().monotonic - start) else { continue }
            loop.pause.then {
                self.inbox.endPause()
                self.processInbox(on: loop)
            }
        }
        loop.reads.setPresenceListsPaused(!inbox.hasRoomForLists)
    }

    /// Processes one notice, event or list. Returns how many new notices it caused; nil if there is nothing to do now.
    private func processNext(on loop: FrontLoop) -> Int? {
        if let (notice, session) = inbox.nextNotice() {
            loop.deferringEffects { loop.notifyNow(notice, session) }
            return 0
        }
        guard let item = inbox.next() else { return nil }
        var notices = 0
        loop.callShard { shard, now, effects in
            switch item {
            case .event(let event):
                loop.port.typing.release(event)
                shard.presenceChanged([event], at: now, into: &effects)
            case .list(let id, _, let result): shard.presenceListed(id, result, into: &effects)
            }
            notices = effects.count
        }
        return notices
    }
}
