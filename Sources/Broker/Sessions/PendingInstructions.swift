import DequeModule
import Model

/// Defers the reply to a ``UserInstruction`` until the instruction is in the queue to every reachable node.
///
/// An instruction can take a user's access away. So its sender must not be told of success if it was dropped.
struct PendingInstructions {
    /// The requests that wait for their replies, oldest first.
    private var waiting = Deque<(connection: ConnectionID, reference: RequestReference)>()
    /// How many of the oldest requests may have lost their instruction.
    private var doubtfulCount = 0

    /// Adds a request whose instruction has just been sent.
    mutating func append(_ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn) {
        waiting.append((connection, reference))
        turn.emit(.confirmSending)
    }

    /// Notes that an instruction could not be queued. Instructions have no ids, so all waiting requests fail.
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
