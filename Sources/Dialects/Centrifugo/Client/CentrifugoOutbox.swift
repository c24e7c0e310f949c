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

    enum Purpose {
        case connect
        /// The next step in setting up a subscription.
        case subscription(TopicName)
        /// Ends a subscription. If the client asked for this, `id` identifies its `unsubscribe` command. Otherwise `id`
        /// is 0.
        case unsubscribe(id: UInt64)
        /// When the broker confirms the request, the client gets this prepared reply to its command `id`.
        case confirm(id: UInt64, CentrifugoField)
        case query(id: UInt64, CentrifugoQuery, CentrifugoChannel)
        case rpc(id: UInt64)
    }

    init(_ format: CentrifugoFormat) { self.format = format }

    var stepCount: Int { steps.count }

    mutating func drainSteps() -> [DialectStep] {
        defer { steps = [] }
        return steps
    }

    /// - Parameter purpose: nil if the reply is not needed.
    mutating func request(_ command: Command, for purpose: Purpose? = nil) {
        lastNumber &+= 1
        pending[lastNumber] = purpose
        let reference = RequestReference(id: nil, method: "", wantsReply: purpose != nil, batch: lastNumber)
        steps.append(.request(Request(reference: reference, command: command)))
    }

    /// Makes sure that a client's command counts towards the rate limit. The broker enforces this limit, but some
    /// commands never reach the broker. For such a command, this method sends the broker a ping, which is counted
    /// instead.
    ///
    /// - Parameter first: the index in `steps` of the command's first step.
    mutating func charge(unlessRequestedFrom first: Int) {
        if !steps[first...].contains(where: { if case .request = $0 { true } else { false } }) { request(.ping) }
    }

    /// Removes a request from `pending` and returns its purpose. Returns nil if it is not pending.
    mutating func removePurpose(of reference: RequestReference) -> Purpose? {
        reference.batch.flatMap { pending.removeValue(forKey: $0) }
    }

    /// Ignores the broker's reply to an unfinished subscription to `topic`. Otherwise, a new subscription to that topic
    /// could mistake the reply for its own.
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
