import DequeModule
import Model

/// An event loop's queue for the internal messages that the dispatcher of a consumer group exchanges with the group's
/// members.
///
/// Processing one of these messages can add another to the queue, so the loop pauses regularly. Without pauses, the
/// loop would not check its sockets until all groups had delivered their backlogs.
///
/// If the inbox is full, no published data is lost. The dispatcher keeps each delivery until a member has completed it.
package struct GroupInbox {
    /// What the inbox has done with a message.
    package enum Outcome {
        case queued
        /// The inbox has no room for this delivery to a member. The caller must send `answer` to the dispatcher. The
        /// dispatcher then retries the delivery after a short pause.
        case declined(answer: PeerMessage, node: NodeID, loop: Int)
        /// The inbox has no room for a member's answer to a delivery. The dispatcher never gets that answer, so it
        /// repeats the delivery after the ack timeout.
        case dropped
    }

    /// The maximum number of messages in the inbox. Once the inbox is half full, it declines deliveries to members. The
    /// remaining space is reserved for the members' answers.
    private let countLimit: Int
    /// When the payloads in the inbox reach this many bytes, the inbox accepts no more messages for members.
    private let byteLimit: Int
    /// The maximum number of messages that the event loop takes from this inbox before it turns to other work.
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

    /// Counts a processed message. Returns true if the inbox now pauses, so that the loop can do other work. In that
    /// case, the caller must call ``endPause()`` later.
    package mutating func count(isTurnOver: Bool) -> Bool {
        countSincePause += 1
        isPaused = isTurnOver || countSincePause >= portion
        return isPaused
    }

    package mutating func endPause() { (isPaused, countSincePause) = (false, 0) }
}
