import DequeModule
import Model

/// Defers the reply to a ``UserInstruction`` until the instruction has been queued for the other nodes.
///
/// An instruction that may revoke access also waits until these nodes have received it. Otherwise a message that is
/// published after the reply could reach the user through another node. Peer messages arrive in order, so the answer to
/// any later ``RegistryProbe`` confirms the instruction.
struct PendingInstructions {
    /// The requests whose instructions are not queued yet, oldest first.
    private var waiting = Deque<Call>()
    /// How many of the oldest requests in `waiting` must be answered with an error. Their instructions may not have
    /// reached every node.
    private var doubtfulCount = 0
    /// The requests that wait for the confirmations of peers, oldest first.
    private var unconfirmed = Deque<Call>()
    /// For each peer, the number of the latest probe that it has answered.
    private var answeredProbes: [NodeID: UInt64] = [:]

    /// An unconfirmed request fails after this time. It is longer than the wait for a dead peer (8 s).
    private static let timeout = Duration.seconds(10)
    /// The time after which an unanswered probe is repeated.
    private static let probeInterval = Duration.milliseconds(250)

    private struct Call {
        let connection: ConnectionID
        let reference: RequestReference
        let mayRevoke: Bool
        /// Probes with a higher number were sent after the instruction.
        let number: UInt64
        let deadline: MonotonicTime

        func answer(hasSucceeded: Bool, _ context: ShardContext, _ turn: inout Turn) {
            guard context.sessions.index(of: connection) != nil else { return }
            context.sessions.completeDeferredReply(of: connection)
            if hasSucceeded {
                turn.answer(.instructed, connection, reference)
            } else {
                turn.refuse(.unavailable("the call may not have reached every node: try again"), connection, reference)
            }
        }
    }

    /// Defers the reply to a request. Call this right after sending the request's ``UserInstruction``.
    mutating func append(
        _ connection: ConnectionID, _ reference: RequestReference, mayRevoke: Bool, _ turn: inout Turn
    ) {
        let number = turn.nextNumber()
        waiting.append(
            Call(
                connection: connection, reference: reference, mayRevoke: mayRevoke, number: number,
                deadline: turn.now.monotonic + Self.timeout))
        turn.emit(.confirmSending)
    }

    /// Called when an instruction could not be queued for another node. It is unknown which request sent that
    /// instruction, so all requests whose instructions are not queued yet will fail.
    mutating func noteLoss() { doubtfulCount = waiting.count }

    /// Answers the oldest request, or lets it wait for the peers.
    mutating func sendingConfirmed(_ context: ShardContext, _ turn: inout Turn) {
        guard let call = waiting.popFirst() else { return }
        let isDoubtful = doubtfulCount > 0
        if isDoubtful { doubtfulCount -= 1 }
        guard !isDoubtful, call.mayRevoke, !awaitedPeers(of: call, context).isEmpty else {
            return call.answer(hasSucceeded: !isDoubtful, context, &turn)
        }
        unconfirmed.append(call)
        turn.schedule(.instructions, at: .zero)
    }

    /// Notes a peer's answer to a probe.
    mutating func recordAnswer(_ progress: RegistryProgress, _ context: ShardContext, _ turn: inout Turn) {
        guard !unconfirmed.isEmpty, progress.probe.id.origin == context.location.origin else { return }
        answeredProbes[progress.origin.node] = progress.probe.id.number
        answerFinished(context, &turn)
    }

    /// Answers the requests whose wait is over, and probes the peers for the others.
    mutating func advance(_ context: ShardContext, _ turn: inout Turn) {
        answerFinished(context, &turn)
        guard let newest = unconfirmed.last else { return }
        let id = RequestID(origin: context.location.origin, loop: context.location.loop, number: turn.nextNumber())
        for node in awaitedPeers(of: newest, context).sorted() where context.peers.reaches(node) {
            turn.emit(.peerMessage(.registryProbe(RegistryProbe(id: id, peer: node, position: 0)), to: node, loop: 0))
        }
        turn.schedule(.instructions, at: turn.now.monotonic + Self.probeInterval)
    }

    private mutating func answerFinished(_ context: ShardContext, _ turn: inout Turn) {
        while let call = unconfirmed.first {
            let isConfirmed = awaitedPeers(of: call, context).isEmpty
            guard isConfirmed || call.deadline <= turn.now.monotonic else { return }
            unconfirmed.removeFirst()
            call.answer(hasSucceeded: isConfirmed, context, &turn)
        }
        answeredProbes = [:]
    }

    private func awaitedPeers(of call: Call, _ context: ShardContext) -> Set<NodeID> {
        // Older nodes do not answer probes.
        guard context.ledger.lowestWireVersion >= WireVersions.topicConfirmations else { return [] }
        return context.peers.possiblyServing.filter { answeredProbes[$0, default: 0] < call.number }
    }
}
