import DequeModule
import Model

/// An event loop's queue of the messages that the dispatchers and the members of consumer groups send to each other.
///
/// Processing one of these messages can add another to the queue, so the loop pauses regularly. Without pauses, the
/// loop would not check its sockets until all groups had delivered their backlogs.
///
/// A full inbox loses no published message, because a dispatcher keeps each delivery until a member has completed it.
package struct GroupInbox {
    /// What the inbox has done with a message.
    package enum Outcome {
        case queued
        /// The inbox has no room for a message to a member. The caller must send `answer` to the dispatcher, which then
        /// tries again after a short pause.
        case declined(answer: PeerMessage, node: NodeID, loop: Int)
        /// The inbox has no room for a member's answer. The dispatcher delivers the unanswered message again after the
        /// ack timeout.
        case dropped
    }

    /// The maximum number of messages. Messages to members are declined once the inbox is half full, so that there is
    /// room for the members' answers.
    private let countLimit: Int
    /// Messages to members are declined once their payloads have reached this size, in bytes.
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

    /// Counts a processed message. Returns whether a pause starts; the caller must then call ``endPause()`` later.
    package mutating func count(isTurnOver: Bool) -> Bool {
        countSincePause += 1
        isPaused = isTurnOver || countSincePause >= portion
        return isPaused
    }

    package mutating func endPause() { (isPaused, countSincePause) = (false, 0) }
}
