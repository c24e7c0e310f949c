import Broker
import Model

/// Carries messages between a shard and the other event loops, on this node and on its peers. Confined to one loop.
final class LoopPeerMessages {
    private var outgoingPayloads: OutgoingPayloads
    private var groupInbox: GroupInbox

    /// - Parameter queueBytes: ``FrontSettings/queueBytes``.
    init(queueBytes: Int) {
        outgoingPayloads = OutgoingPayloads(limit: queueBytes)
        // Budget 512 bytes for each delivery, because it needs memory even if its payload is tiny.
        groupInbox = GroupInbox(portion: DeliveryTurn.slice, byteLimit: queueBytes, deliveryLimit: queueBytes / 512)
    }

    /// See ``GroupInbox/positions``.
    var groupInboxPositions: Range<Int> { groupInbox.positions }

    // MARK: Sending

    /// Sends a message to the event loop `index` of a node. If too much is waiting to be sent, the shard gets the
    /// message back.
    func send(
        _ message: PeerMessage, to node: NodeID, loop index: Int, as traffic: ClientTraffic?, from loop: FrontLoop
    ) {
        if case .reply(_, let payload, _, _) = message { loop.queuedReplies.add(payload) }
        guard node == loop.ledger.origin.node || outgoingPayloads.admit(message, to: node) else {
            return loop.port.run { $0.peerMessages.returnUndelivered(message, refusedFor: node, on: $0) }
        }
        loop.services.send(message, to: node, loop: index, from: loop.index, as: traffic)
        confirmOutgoingPayloads(on: loop)
    }

    /// Once enough outgoing data is unconfirmed, asks the control plane to confirm that it has handled the messages
    /// from this loop.
    private func confirmOutgoingPayloads(on loop: FrontLoop) {
        guard outgoingPayloads.startConfirmationIfDue() else { return }
        loop.services.afterSending { [port = loop.port] in
            port.run { loop in
                loop.peerMessages.outgoingPayloads.confirmationArrived()
                loop.peerMessages.confirmOutgoingPayloads(on: loop)
            }
        }
    }

    /// Tells the shard that the messages it sent earlier have been handled by the control plane.
    func sendingConfirmed(on loop: FrontLoop) {
        // First tell the shard about any peer messages that could not be delivered; such notices may still be queued.
        // Otherwise the shard could tell a client that its message was sent, although the message was lost.
        loop.afterDelivering(through: 0) {
            loop.callShard { shard, _, effects in shard.sendingConfirmed(into: &effects) }
        }
    }

    /// Returns a message to the shard because it could not be sent.
    ///
    /// - Parameter node: the message's destination if ``OutgoingPayloads`` has refused the message; otherwise nil.
    func returnUndelivered(_ message: PeerMessage, refusedFor node: NodeID? = nil, on loop: FrontLoop) {
        loop.afterTopicChanges(bytes: message.payloadCount) { [self] in
            if let node { outgoingPayloads.noteReturn(of: message, refusedFor: node) }
            loop.callShard { $0.lost(message, at: $1, into: &$2) }
        }
    }

    // MARK: Receiving

    /// Passes a message to the shard. If the message depends on records that the shard does not have yet, it first
    /// waits in ``WaitingInputs``.
    ///
    /// - Parameters:
    ///   - hasOwnLimit: true if the message already counts towards a limit of ``RequestBacklog``.
    ///   - release: frees the message's share of ``RequestBacklog`` and ``PayloadBudget``. It is called after the wait,
    ///     so a waiting message still counts towards both limits.
    func deliver(_ message: PeerMessage, hasOwnLimit: Bool = false, on loop: FrontLoop, release: @escaping () -> Void) {
        loop.deliverIfPolling()
        if case .webhooksDone(let fingerprints) = message {
            loop.webhooks?.run { webhooks, now, _ in webhooks.peerFinished(fingerprints, at: now.monotonic) }
        }
        if message.skipsWaitingInputs {
            release()
            return route(message, on: loop)
        }
        loop.afterDelivering(through: message.lastRecordNeeded(from: loop.ledger), hasOwnLimit: hasOwnLimit) {
            release()
            self.route(message, on: loop)
        }
    }

    private func route(_ message: PeerMessage, on loop: FrontLoop) {
        switch message {
        case .consumer(.assigned), .consumer(.returned):
            enqueueGroupMessage(message, on: loop)
            processGroupMessages(on: loop)
        default: loop.callShard { $0.route(message, at: $1, into: &$2) }
        }
    }

    private func enqueueGroupMessage(_ message: PeerMessage, on loop: FrontLoop) {
        switch groupInbox.append(message) {
        case .queued: return
        case .declined(let answer, let node, let index):
            loop.counters[.groupMessagesDeclined] += 1
            loop.services.send(answer, to: node, loop: index, from: loop.index, as: nil)
        case .dropped: loop.counters[.groupAnswersDropped] += 1
        }
        loop.warn(.groupInboxFull)
    }

    private func processGroupMessages(on loop: FrontLoop) {
        while let message = groupInbox.next() {
            let isTurnOver = loop.callShardWithinTurn { $0.route(message, at: $1, into: &$2) }
            guard groupInbox.count(isTurnOver: isTurnOver) else { continue }
            loop.pause.then {
                self.groupInbox.endPause()
                self.processGroupMessages(on: loop)
            }
        }
    }
}
