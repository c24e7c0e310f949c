import JSON
import NIOCore

/// A request to a node.
struct Request {
    /// Who made the request and receives its result.
    enum Requester {
        case call(CallID)
        /// The application acknowledges a message, or replies to a request.
        case ackOrReply(CallID)
        /// A request that changes or queries a subscription on the node.
        case subscription(SubscriptionRequest)
        /// A request for a topic's members.
        case memberList(topic: String, listRequest: Int)
        /// A request that restores this client's presence state.
        case presenceState(topic: String)
        case discovery
        case ignored
    }

    let number: Int
    let requester: Requester
    let method: String
    /// The encoded message.
    let text: [UInt8]
    let deadline: Duration
    /// If true, the request fails when the connection drops before the response arrives. The client does not send it
    /// again.
    let isSentOnce: Bool
    /// Whether the request is sent without expecting a response.
    let isFireAndForget: Bool
    /// How many connections have dropped while the request was in flight.
    var failedAttempts = 0

    /// Whether the request is discarded when the current connection ends, even if it has not been sent yet.
    var endsWithConnection: Bool { if case .call = requester { false } else { true } }
}

/// The queued and in-flight requests, in call order.
///
/// A bad request can cause the node to close the connection. If the client resent that request after every reconnect,
/// no other request would succeed. The client finds the bad request as follows:
///
/// 1. When a connection drops, the client counts one failed attempt for each request in flight.
/// 2. After `isolateAfterAttempts` failed attempts, a request is sent alone. From then on, only the bad request keeps
///    failing.
/// 3. After `maxAttempts` failed attempts, the client gives up on the request.
///
/// The search is faster if the node's close code says that the client sent something invalid (`clientErrorCodes`). Each
/// request in flight then goes straight to step 2, or to step 3 if it was already being sent alone.
struct Outbox {
    /// The maximum number of requests in flight. Nodes refuse more than 10,000.
    static let maxInFlight = 1_000
    /// Close codes that report a client error: a protocol violation, or a frame with an invalid type, encoding or size.
    static let clientErrorCodes: Set<Int> = [1002, 1003, 1007, 1009]
    /// After this many failed attempts, the client sends a request alone, with no other request in flight. This shows
    /// whether that request is what makes the connection drop. An attempt fails if the connection drops before the
    /// answer arrives.
    static let isolateAfterAttempts = 2
    /// After this many failed attempts, the client gives up on a request.
    static let maxAttempts = 8

    private(set) var queued = CircularBuffer<Request>()
    private(set) var inFlight: [Int: Request] = [:]
    private var lastNumber = 0

    var count: Int { queued.count + inFlight.count }

    mutating func add(
        _ method: String, _ attributes: JSONValue, for requester: Request.Requester, until deadline: Duration,
        isSentOnce: Bool = false, isFireAndForget: Bool = false, failedAttempts: Int = 0
    ) {
        lastNumber += 1
        var writer = JSONWriter(reservingCapacity: attributes.view.range.count + method.utf8.count + 48)
        writer.beginObject()
        if !isFireAndForget {
            writer.key("id")
            writer.string("\(lastNumber)")
        }
        writer.key("method")
        writer.string(method)
        writer.key("attributes")
        writer.raw(attributes.view.bytes)
        writer.endObject()
        queued.append(
            Request(
                number: lastNumber, requester: requester, method: method, text: writer.bytes, deadline: deadline,
                isSentOnce: isSentOnce, isFireAndForget: isFireAndForget, failedAttempts: failedAttempts))
    }

    /// Removes and returns the next request, if one may be sent now.
    mutating func dequeue() -> Request? {
        guard let request = queued.first, inFlight.count < Self.maxInFlight else { return nil }
        // A request that has failed repeatedly is sent alone, with no other request in flight. It is then the only
        // entry in `inFlight`, so checking the first entry is enough.
        if let other = inFlight.first?.value,
            max(other.failedAttempts, request.failedAttempts) >= Self.isolateAfterAttempts
        {
            return nil
        }
        queued.removeFirst()
        if !request.isFireAndForget { inFlight[request.number] = request }
        return request
    }

    /// Removes the request that a response belongs to.
    mutating func removeInFlight(_ id: String?) -> Request? {
        guard let number = id.flatMap({ Int($0) }) else { return nil }
        return inFlight.removeValue(forKey: number)
    }

    /// Removes the oldest in-flight ping. Pings are matched by order, because their responses have no id.
    mutating func removeOldestPing() -> Request? {
        let ping = inFlight.values.filter { $0.method == "ping" }.min { $0.number < $1.number }
        return ping.flatMap { inFlight.removeValue(forKey: $0.number) }
    }

    /// Handles a disconnect. Moves the in-flight requests that can be resent to the front of the queue, in order.
    /// Removes and returns the requests that must fail.
    ///
    /// A request fails after too many interrupted attempts to send it. An expected disconnect does not count towards
    /// this limit.
    mutating func requeueInFlight(code: Int, isExpected: Bool) -> [Request] {
        var interrupted = inFlight.values.sorted { $0.number < $1.number }
        let isAlone = interrupted.count == 1
        for index in interrupted.indices {
            if Self.clientErrorCodes.contains(code) {
                let isCause = isAlone && interrupted[index].failedAttempts >= Self.isolateAfterAttempts
                interrupted[index].failedAttempts =
                    isCause ? Self.maxAttempts : max(Self.isolateAfterAttempts, interrupted[index].failedAttempts)
            } else if !isExpected {
                interrupted[index].failedAttempts += 1
            }
        }
        let mustFail = { (request: Request) in request.failedAttempts >= Self.maxAttempts || request.endsWithConnection
        }
        let failed = interrupted.filter { mustFail($0) || $0.isSentOnce } + queued.filter(mustFail)
        let retried = interrupted.filter { !mustFail($0) && !$0.isSentOnce } + queued.filter { !mustFail($0) }
        queued = CircularBuffer(retried)
        inFlight = [:]
        return failed
    }

    /// Removes and returns the requests that match a condition.
    mutating func remove(where condition: (Request) -> Bool) -> [Request] {
        let removed = inFlight.values.filter(condition).sorted { $0.number < $1.number } + queued.filter(condition)
        guard !removed.isEmpty else { return [] }
        for request in removed { inFlight[request.number] = nil }
        queued = CircularBuffer(queued.filter { !condition($0) })
        return removed
    }

    /// Removes an unsent call whose task was cancelled.
    mutating func cancel(_ call: CallID) {
        if let index = queued.firstIndex(where: { if case .call(call) = $0.requester { true } else { false } }) {
            queued.remove(at: index)
        }
    }

    /// Removes the queued requests, so that other requests can go first. Requeue them with ``append(_:)``.
    mutating func removeQueued() -> CircularBuffer<Request> {
        defer { queued = CircularBuffer() }
        return queued
    }

    mutating func append(_ requests: CircularBuffer<Request>) { queued.append(contentsOf: requests) }
}
