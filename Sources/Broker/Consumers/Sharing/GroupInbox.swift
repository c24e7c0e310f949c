import DequeModule
import Model

/// An event loop's queue for the messages between the dispatchers of consumer groups and their members.
///
/// Processing one of these messages can add another to the queue, so the loop pauses regularly. Without pauses, the
/// loop would not check its sockets until all groups had delivered their backlogs.
///
/// A full inbox loses no published message, because a dispatcher keeps each delivery until a member has completed it.
package struct GroupInbox {
    /// What the inbox has done with a message.
    package enum Outcome {
        case queued
        /// The message was for a member, and the inbox has no room for it. The caller must send `answer` to the
        /// dispatcher, which then tries again after a short pause.
        case declined(answer: PeerMessage, node: NodeID, loop: Int)
        /// The message was a member's answer, and the inbox has no room for it. The dispatcher gets no answer, so it
        /// repeats the delivery after the ack timeout.
        case dropped
    }

    /// The maximum number of messages. Messages to members are declined once the inbox is half full, so that there is
    /// room for the members' answers.
    private let countLimit: Int
    /// Messages to members are declined once the payloads in the inbox add up to this many bytes.
    private let byteLimit: Int
    /// How many messages the loop processes between two pauses, at most.
    private let portion: Int
    private var messages = Deque<PeerMessage>()
    private var bytes = 0
    private var countSincePause = 0
    private var isPaused = false

    package init(portion: Int, countLimit: Int = 200_000, byteLimit: Int = 64 << 20) {
        (self.portion, self.countLimit, self.byteLimit) = (portion, countLimit, byteLimit)
    }

    package mutating func append(_ message: PeerMessage) -> Outcome {
        if case .consumer(.assigned(_, _, let assignment, let record, _)) = message {
            guard messages.count < countLimit / 2, bytes < byteLimit else {
                return .declined(
                    answer: .consumer(.returned(assignment, isCompleted: false)),
                    node: assignment.dispatcher.origin.node, loop: assignment.dispatcher.loop)
            }
            bytes += record.payloadCount
        }
        guard messages.count < countLimit else { return .dropped }
        messages.append(message)
        return .queued
    }

    /// Removes and returns the next message; nil during a pause.
    package mutating func next() -> PeerMessage? {
        guard !isPaused, let message = messages.popFirst() else { return nil }
        if case .consumer(.assigned(_, _, _, let record, _)) = message { bytes -= record.payloadCount }
        return message
    }

    /// Counts a processed message. Returns true if the loop must now pause. In that case, the caller must call
    /// ``endPause()`` later.
    package mutating func count(isTurnOver: Bool) -> Bool {
        countSincePause += 1
        isPaused = isTurnOver || countSincePause >= portion
        return isPaused
    }

    package mutating func endPause() { (isPaused, countSincePause) = (false, 0) }
}
