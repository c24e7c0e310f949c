import Broker
import Model

/// Collects what the connection must do next, such as frames to send. Also tracks the requests that await a reply from
/// the broker.
struct CentrifugoOutbox {
    let format: CentrifugoFormat
    private var steps: [DialectStep] = []
    /// The purpose of each pending request, by request number. The dictionary cannot grow without limit, because the
    /// broker limits the pending requests of a session.
    private var pending: [UInt32: Purpose] = [:]
    private var lastNumber: UInt32 = 0
    private(set) var isClosed = false
    private var turn = Turn.notNeeded

    /// Tracks the wait for a turn on the event loop. See ``DialectStep/yield``.
    private enum Turn {
        case notNeeded, needed, requested
    }

    enum Purpose {
        case connect
        /// The request is one of the steps that set up a subscription to this topic.
        case subscription(TopicName)
        /// Ends a subscription. If the client asked for this, `id` identifies its `unsubscribe` command. Otherwise `id`
        /// is 0.
        case unsubscribe(id: UInt64)
        /// The reply to the client's command `id` is already prepared, and is stored here. It is sent once the broker
        /// confirms the request.
        case confirm(id: UInt64, CentrifugoField)
        case query(id: UInt64, CentrifugoQuery, CentrifugoChannel)
        case rpc(id: UInt64)
    }

    init(_ format: CentrifugoFormat) { self.format = format }

    var stepCount: Int { steps.count }

    mutating func drainSteps() -> [DialectStep] {
        defer { steps = [] }
        // An emptied dictionary would keep its memory while the connection is idle.
        if pending.isEmpty { pending = [:] }
        if turn == .needed {
            steps.append(.yield)
            turn = .requested
        }
        return steps
    }

    var isWaitingForTurn: Bool { turn != .notNeeded }

    /// Notes that there is postponed work, so that the connection schedules it on the event loop.
    mutating func waitForTurn() { if turn == .notNeeded { turn = .needed } }

    mutating func startTurn() { turn = .notNeeded }

    /// - Parameter purpose: nil if the reply is not needed.
    mutating func request(_ command: Command, for purpose: Purpose? = nil) {
        lastNumber &+= 1
        pending[lastNumber] = purpose
        let reference = RequestReference(id: nil, method: "", wantsReply: purpose != nil, batch: lastNumber)
        steps.append(.request(Request(reference: reference, command: command)))
    }

    /// Makes sure that a client's command counts towards the rate limit. The broker counts only the requests that it
    /// receives. So if the command sent no request to the broker, this method sends a ping in its place.
    ///
    /// - Parameter first: the index in `steps` of the command's first step.
    mutating func charge(unlessRequestedFrom first: Int) {
        if !steps[first...].contains(where: { if case .request = $0 { true } else { false } }) { request(.ping) }
    }

    /// Removes a request from `pending` and returns its purpose. Returns nil if it is not pending.
    mutating func removePurpose(of reference: RequestReference) -> Purpose? {
        reference.batch.flatMap { pending.removeValue(forKey: $0) }
    }

    /// Stops waiting for the broker to confirm a subscription to `topic`. If the broker still replies, the reply is
    /// ignored, so that it cannot be mistaken for the reply to a later subscription.
    mutating func cancelSetup(of topic: TopicName) {
        for (number, purpose) in pending {
            if case .subscription(let other) = purpose, other == topic { pending[number] = nil }
        }
    }

    mutating func send(_ frame: [UInt8]) { steps.append(format == .protobuf ? .sendBinary(frame) : .send(frame)) }

    mutating func push(_ content: CentrifugoField, in channel: String? = nil) {
        send(format.push(content, in: channel))
    }

    mutating func reply(_ result: CentrifugoField, to id: UInt64) {
        send(format.frame([.field("id", 1, id == 0 ? nil : .number(id)), result]))
    }

    /// Closes the connection or sends an error reply, depending on the error. A command without an id gets no reply.
    mutating func fail(_ error: CentrifugoError, id: UInt64 = 0) {
        if error.closesConnection {
            close(code: error.code.rawValue, reason: error.message)
        } else if id > 0 {
            reply(.field("error", 2, .message(error.fields)), to: id)
        }
    }

    mutating func close(code: UInt16, reason: String) {
        steps.append(.close(code: code, reason: reason))
        isClosed = true
    }

    mutating func wake(after delay: Duration) { steps.append(.wake(after: delay)) }
}
