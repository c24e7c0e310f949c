import Model
import Synchronization

/// Limits the total payload size of the requests, replies and group messages that are queued for one event loop.
///
/// The sender's thread checks the limit, so the limit holds even while the receiving loop is blocked.
package final class PayloadBudget: Sendable {
    /// Payloads of at most this many bytes are always admitted, so that a flood of large messages does not block small
    /// ones. `RequestBacklog` limits their number.
    private static let freeBytes = 1_024

    package enum Outcome: Sendable {
        /// The message fits the budget, and takes `reserved` bytes of it. After handling the message, the event loop
        /// must pass `reserved` to ``PayloadBudget/release(_:)``.
        case admitted(PeerMessage, reserved: Int)
        /// The message was dropped. The loop must send `answer`, so that the sender can try again.
        case declined(answer: PeerMessage, node: NodeID, loop: Int)
    }

    private let limit: Int
    private let used = Atomic(0)

    /// - Parameter limit: in bytes. The default is 64 MiB.
    package init(limit: Int = 64 << 20) { self.limit = limit }

    /// Reserves room for a message. If there is no room, declines the message, so that the sender can try again.
    ///
    /// Replies are an exception, because they cannot be sent again. If a reply does not fit, the requester gets an
    /// error instead, and the request ends.
    package func admit(_ message: PeerMessage) -> Outcome {
        let bytes = message.payloadCount
        guard bytes > Self.freeBytes else { return .admitted(message, reserved: 0) }
        if used.add(bytes, ordering: .relaxed).oldValue >= limit, let refusal = Self.refusal(of: message) {
            release(bytes)
            return refusal
        }
        return .admitted(message, reserved: bytes)
    }

    package func release(_ bytes: Int) {
        if bytes > 0 { used.subtract(bytes, ordering: .relaxed) }
    }

    /// Decides how to refuse a message when the event loop has no room for it. Returns nil if this kind of message must
    /// always be accepted.
    package static func refusal(of message: PeerMessage) -> Outcome? {
        switch message {
        case .reply(let id, _, _, let session), .failed(let id, _, let session):
            return .admitted(.droppedReply(to: id, from: session), reserved: 0)
        case .request(let request):
            let answer = PeerMessage.unanswered(request.id, .busy, from: request.session)
            return .declined(answer: answer, node: request.id.origin.node, loop: request.id.loop)
        case .work(let work):
            let answer = PeerMessage.deliveryDeclined(work.id, from: work.session)
            return .declined(answer: answer, node: work.id.origin.node, loop: work.id.loop)
        case .consumer(.assigned(_, _, let assignment, _, _)):
            let answer = PeerMessage.consumer(.returned(assignment, isCompleted: false))
            return .declined(answer: answer, node: assignment.dispatcher.origin.node, loop: assignment.dispatcher.loop)
        default: return nil
        }
    }
}

extension PeerMessage {
    /// The error that ends a request if the requester's event loop has no room for one of its replies.
    package static func droppedReply(to id: RequestID, from session: String) -> PeerMessage {
        let text = "a reply was dropped because too many messages wait on this node: the outcome is unknown"
        return .failed(id, text, from: session)
    }

    /// The size of the client's data in a request, reply or group message, in bytes; 0 for other messages.
    package var payloadCount: Int {
        switch self {
        case .request(let request): request.payload.count
        case .reply(_, let payload, _, _): payload.count
        case .failed(_, let text, _): text.utf8.count
        case .work(let work): work.item.record.payloadCount
        case .consumer(.assigned(_, _, _, let record, _)): record.payloadCount
        default: 0
        }
    }
}
