import Broker
import Synchronization

/// Limits the number of requests, replies and cancellations that are queued for one event loop.
///
/// ``PayloadBudget`` does not count small messages. Its refusals also wait for the loop, so they take memory too. At
/// the limit, this type therefore drops a message without an answer:
/// - A dropped request times out.
/// - A dropped cancellation leaves the responder working until the request times out.
/// - A dropped reply ends its request with an error, so that the requester never gets an answer with a missing part.
///
/// The sender's thread checks the limit, so the limit holds even while the receiving loop is blocked.
package final class RequestBacklog: Sendable {
    /// One responder's answer to one request.
    private struct Answer: Hashable {
        let request: RequestID
        let responder: String
    }

    private let limit: Int
    private let count = Atomic(0)
    /// The answers for which an error is queued. The loop's own pending requests limit their number.
    private let failedAnswers = Mutex<Set<Answer>>([])

    package init(limit: Int = 65_536) { self.limit = limit }

    package enum Outcome: Sendable {
        /// Queue the message. The loop must call ``RequestBacklog/release()`` when it takes the message.
        case counted
        /// Queue the message. The limit does not apply to its kind.
        case exempt
        case dropped
        /// Queue this error instead of the reply. The loop must pass it to ``RequestBacklog/release(failure:)``.
        case replaced(by: PeerMessage)
    }

    package func admit(_ message: PeerMessage) -> Outcome {
        switch message {
        case .request, .withdrawn: return reserve() ? .counted : .dropped
        case .reply(let id, _, _, let session), .failed(let id, _, let session):
            if reserve() { return .counted }
            let isFirst = failedAnswers.withLock { $0.insert(Answer(request: id, responder: session)).inserted }
            return isFirst ? .replaced(by: .droppedReply(to: id, from: session)) : .dropped
        default: return .exempt
        }
    }

    package func release() { count.subtract(1, ordering: .relaxed) }

    package func release(failure: PeerMessage) {
        guard case .failed(let id, _, let session) = failure else { return }
        failedAnswers.withLock { _ = $0.remove(Answer(request: id, responder: session)) }
    }

    private func reserve() -> Bool {
        if count.add(1, ordering: .relaxed).oldValue < limit { return true }
        release()
        return false
    }
}
