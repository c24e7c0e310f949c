import Broker
import DequeModule

/// The messages between the dispatchers and the members of consumer groups that an event loop has yet to process.
///
/// Each of these messages can cause the next one. Without pauses, the loop would not check its sockets until all groups
/// had delivered their backlogs.
struct GroupInbox {
    /// Further messages are dropped. Their groups deliver them again after the ack timeout.
    private static let limit = 200_000

    private var messages = Deque<PeerMessage>()
    private var countSincePause = 0
    private var isPaused = false

    mutating func append(_ message: PeerMessage) {
        if messages.count < Self.limit { messages.append(message) }
    }

    /// Removes and returns the next message; nil during a pause.
    mutating func next() -> PeerMessage? { isPaused ? nil : messages.popFirst() }

    /// Counts a processed message. Returns whether a pause starts; the caller must then call ``endPause()`` later.
    mutating func count(isTurnOver: Bool) -> Bool {
        countSincePause += 1
        isPaused = isTurnOver || countSincePause >= DeliveryTurn.slice
        return isPaused
    }

    mutating func endPause() { (isPaused, countSincePause) = (false, 0) }
}
