import DequeModule
import Model

/// Defers the reply to a ``UserInstruction`` until the instruction has been queued for every reachable node.
///
/// An instruction can revoke a user's access, so the sender must get an error if the instruction is dropped.
struct PendingInstructions {
    /// The requests that wait for their replies, oldest first.
    private var waiting = Deque<(connection: ConnectionID, reference: RequestReference)>()
    /// How many of the oldest requests in `waiting` must be answered with an error. Their instructions may not have
    /// reached every node.
    private var doubtfulCount = 0

    /// Defers the reply to a request. Call this right after sending the request's ``UserInstruction``.
    mutating func append(_ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn) {
        waiting.append((connection, reference))
        turn.emit(.confirmSending)
    }

    /// Called when an instruction could not be queued for another node. It is unknown which request sent that
    /// instruction, so all requests that are waiting now will fail.
    mutating func noteLoss() { doubtfulCount = waiting.count }

    /// Answers the oldest request.
    mutating func answerOldest(_ sessions: inout Sessions, _ turn: inout Turn) {
        guard let (connection, reference) = waiting.popFirst() else { return }
        let isDoubtful = doubtfulCount > 0
        if isDoubtful { doubtfulCount -= 1 }
        guard sessions.index(of: connection) != nil else { return }
        sessions.completeDeferredReply(of: connection)
        if isDoubtful {
            turn.refuse(.unavailable("the call may not have reached every node: try again"), connection, reference)
        } else {
            turn.answer(.instructed, connection, reference)
        }
    }
}
