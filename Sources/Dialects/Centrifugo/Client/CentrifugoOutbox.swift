import Broker
import Model

/// Collects a conversation's steps, and remembers what each pending request to the broker is for.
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
        /// A request that ends a subscription. `id` is the id of the client's command, or 0 if the server ends the
        /// subscription.
        case unsubscribe(id: UInt64)
        /// A request for a client command whose result is known in advance. The client gets this result once the broker
        /// has confirmed the request.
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

    /// Makes a client's command count towards the rate limit. The broker counts only the requests that it receives. So
    /// if the command has produced no request, this method sends the broker a ping in its place.
    ///
    /// - Parameter first: the index in `steps` at which the command's steps begin.
    mutating func charge(unlessRequestedFrom first: Int) {
        if !steps[first...].contains(where: { if case .request = $0 { true } else { false } }) { request(.ping) }
    }

    /// Removes and returns a request's purpose. Any further reply to the same request finds nil.
    mutating func removePurpose(of reference: RequestReference) -> Purpose? {
        reference.batch.flatMap { pending.removeValue(forKey: $0) }
    }

    /// Forgets the pending request that sets up the subscription to `topic`, so that its reply is ignored. Otherwise, a
    /// later subscription to the same topic would receive that reply.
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
