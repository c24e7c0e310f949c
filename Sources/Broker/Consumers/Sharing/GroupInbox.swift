import DequeModule
import Model

/// An event loop's queue for the internal traffic of consumer groups, such as deliveries from a group's dispatcher to a
/// member.
///
/// Handling an item can queue another one, so the queue may not empty until all groups have delivered their backlogs.
/// The loop therefore pauses this work regularly to serve its sockets.
///
/// A full queue does not lose published messages, because the dispatcher keeps each delivery until a member has
/// completed it.
package struct GroupInbox {
    /// What the inbox has done with a message.
    package enum Outcome {
        case queued
        /// The inbox has no room for this delivery to a member. The caller must send `answer` to the dispatcher. The
        /// dispatcher then pauses that member briefly, and assigns the message again.
        case declined(answer: PeerMessage, node: NodeID, loop: Int)
        /// The inbox has no room for a member's answer to a delivery. The dispatcher never gets that answer, so it
        /// repeats the delivery after the ack timeout.
        case dropped
    }

    /// The maximum number of items in the inbox. An item is a delivery to a member, or a member's answer to a delivery.
    /// Once the inbox is half full, it declines further deliveries, to leave room for answers.
    private let countLimit: Int
    /// The number of items at which the inbox declines further deliveries. At most half of `countLimit`.
    private let deliveryLimit: Int
    /// The limit on the total size of the payloads in the inbox, in bytes. At this limit, the inbox declines further
    /// deliveries.
    private let byteLimit: Int
    /// The maximum number of messages that the event loop takes from this inbox before it turns to other work.
    private let portion: Int
    private var messages = Deque<PeerMessage>()
    private var bytes = 0
    private var removedCount = 0
    private var countSincePause = 0
    private var isPaused = false

    package init(portion: Int, countLimit: Int = 200_000, byteLimit: Int = 64 << 20, deliveryLimit: Int = .max) {
        (self.portion, self.countLimit, self.byteLimit) = (portion, countLimit, byteLimit)
        self.deliveryLimit = min(deliveryLimit, countLimit / 2)
    }

    /// The positions of the waiting messages. The inbox numbers its messages from 0, in order of arrival.
    package var positions: Range<Int> { removedCount..<removedCount + messages.count }

    package mutating func append(_ message: PeerMessage) -> Outcome {
        if case .consumer(.assigned(_, _, let assignment, let record, _)) = message {
            guard messages.count < deliveryLimit, bytes < byteLimit else {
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
        removedCount += 1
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
