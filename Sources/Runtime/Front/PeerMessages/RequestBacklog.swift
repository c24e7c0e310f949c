import Broker
import Model
import Synchronization

/// Limits the number of requests, replies, cancellations and group messages that are queued for one event loop.
///
/// ``PayloadBudget`` is not enough: it does not count small messages, and the refusals that it queues use memory too.
/// So at the limit, this type drops a message instead of refusing it:
/// - A dropped request times out.
/// - A dropped cancellation leaves the responder working until the request times out.
/// - A dropped reply ends its request with an error, so that the requester never gets an answer with a missing part.
///
/// A reply can have any number of parts. All parts except the last have a separate limit, so that they cannot crowd out
/// requests or final replies.
///
/// Group messages have their own limit too, because a group sends them again after each acknowledgement timeout. They
/// are never dropped. At the limit, the sender's thread gives them back to their group, which tries again later.
///
/// When an acknowledgement times out, the group tells the member's loop. These reports also have their own limit, above
/// which they are dropped. The loop then relies on its own timer for the message. Until that timer fires, the loop may
/// answer a late acknowledgement with success, although the group delivers the message again.
///
/// The sender's thread checks the limit, so the limit holds even while the receiving loop is blocked.
package final class RequestBacklog: Sendable {
    /// One responder's answer to one request.
    private struct Answer: Hashable {
        let request: RequestID
        let responder: String
    }

    /// At most this many group messages may be queued, even if `limit` is higher. Group messages need a lower limit
    /// than other messages, because each can take several KiB.
    private let groupMessageLimit: Int

    private let limit: Int
    private let partCount = Atomic(0)
    private let groupMessageCount = Atomic(0)
    private let ackTimeoutCount = Atomic(0)
    private let otherCount = Atomic(0)
    /// An answer to a request consists of one or more replies. This set holds the answers from which a reply was
    /// dropped because the backlog was full, so that only one error is queued per answer. The limit on the loop's
    /// pending requests also bounds this set.
    private let failedAnswers = Mutex<Set<Answer>>([])

    /// - Parameter queueBytes: ``FrontSettings/queueBytes``. Each 2 KiB allow one group message, up to 16,384.
    package init(limit: Int = 65_536, queueBytes: Int = .max) {
        self.limit = limit
        groupMessageLimit = min(16_384, queueBytes / 2_048)
    }

    /// The messages that share a limit.
    package enum Kind: Sendable {
        /// Any part of a multi-part answer except the last.
        case part
        /// A request, a cancellation, or the reply or error that ends an answer.
        case other
        /// A message for a member of a queue group or a consumer group.
        case groupMessage
        /// A report that a member of a queue group has not acknowledged a message in time.
        case ackTimeout
    }

    package enum Outcome: Sendable {
        /// Queue the message. The loop must call ``RequestBacklog/release(_:)`` when it handles the message.
        case counted(as: Kind)
        /// Queue the message. This kind of message does not count towards the backlog's limit.
        case exempt
        case dropped
        /// The backlog has no room for the reply, so queue this error message in its place. The event loop must later
        /// pass the error to ``RequestBacklog/release(failure:)``.
        case replaced(by: PeerMessage)
        /// Do not queue the group message. Send `answer` to the loop that runs the group.
        case declined(answer: PeerMessage, node: NodeID, loop: Int)
    }

    package func admit(_ message: PeerMessage) -> Outcome {
        switch message {
        case .request, .withdrawn: return reserve(.other) ? .counted(as: .other) : .dropped
        case .reply(let id, _, _, let session), .failed(let id, _, let session):
            let kind: Kind = if case .reply(_, _, false, _) = message { .part } else { .other }
            if reserve(kind) { return .counted(as: kind) }
            let isFirst = failedAnswers.withLock { $0.insert(Answer(request: id, responder: session)).inserted }
            return isFirst ? .replaced(by: .droppedReply(to: id, from: session)) : .dropped
        case .work, .consumer(.assigned):
            if reserve(.groupMessage) { return .counted(as: .groupMessage) }
            guard case .declined(let answer, let node, let loop) = PayloadBudget.refusal(of: message) else {
                return .exempt
            }
            return .declined(answer: answer, node: node, loop: loop)
        case .ackTimedOut: return reserve(.ackTimeout) ? .counted(as: .ackTimeout) : .dropped
        default: return .exempt
        }
    }

    package func release(_ kind: Kind) { _ = add(-1, to: kind) }

    package func release(failure: PeerMessage) {
        guard case .failed(let id, _, let session) = failure else { return }
        failedAnswers.withLock { _ = $0.remove(Answer(request: id, responder: session)) }
    }

    private func reserve(_ kind: Kind) -> Bool {
        let limit = kind == .groupMessage ? min(limit, groupMessageLimit) : limit
        if add(1, to: kind) <= limit { return true }
        release(kind)
        return false
    }

    /// Adds `change` to the counter for `kind`, and returns the new value.
    private func add(_ change: Int, to kind: Kind) -> Int {
        switch kind {
        case .part: partCount.add(change, ordering: .relaxed).newValue
        case .groupMessage: groupMessageCount.add(change, ordering: .relaxed).newValue
        case .ackTimeout: ackTimeoutCount.add(change, ordering: .relaxed).newValue
        case .other: otherCount.add(change, ordering: .relaxed).newValue
        }
    }
}
