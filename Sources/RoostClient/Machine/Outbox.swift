import JSON
import NIOCore

/// A request to a node.
struct Request {
    /// Who made the request and receives its result.
    enum Origin {
        case call(CallID)
        /// The caller's ack of a message, or reply to a request.
        case answer(CallID)
        /// A request that changes or queries a subscription on the node.
        case feed(FeedRequest)
        /// A request for a topic's members.
        case members(topic: String, ticket: Int)
        case discovery
        case nobody
    }

    let number: Int
    let origin: Origin
    let method: String
    /// The encoded message.
    let text: [UInt8]
    let deadline: Duration
    /// Whether the request is sent at most once.
    let isSentOnce: Bool
    /// Whether the node sends no response.
    let isSilent: Bool
    /// How many connections have ended while the request was in flight.
    var strikes = 0

    /// Whether the request is valid only on the current connection, even if it has not been sent yet.
    var endsWithConnection: Bool { if case .call = origin { false } else { true } }
}

/// The queued and in-flight requests, in call order.
///
/// A single bad request could make every node close the connection, and block all other requests. To identify the bad
/// request, every request that is in flight when a connection ends gets a strike. A request becomes a suspect after two
/// strikes, or immediately if the close code blames the client. Suspects are sent one at a time, so only the bad
/// request collects further strikes. It eventually fails, and the others continue.
struct Outbox {
    /// The maximum number of requests in flight. Nodes refuse more than 10,000.
    static let window = 1_000
    /// Close codes that blame the client: a protocol violation, or a message with an invalid type, encoding or size.
    static let blame: Set<Int> = [1002, 1003, 1007, 1009]
    /// A request with this many strikes is sent alone, so that only the bad request gets more strikes.
    static let suspect = 2
    /// A request with this many strikes fails.
    static let guilty = 8

    private(set) var queued = CircularBuffer<Request>()
    private(set) var sent: [Int: Request] = [:]
    private var lastNumber = 0

    var count: Int { queued.count + sent.count }

    mutating func add(
        _ method: String, _ attributes: JSONValue, for origin: Request.Origin, until deadline: Duration,
        isSentOnce: Bool = false, isSilent: Bool = false, strikes: Int = 0
    ) {
        lastNumber += 1
        var writer = JSONWriter(reservingCapacity: attributes.view.range.count + method.utf8.count + 48)
        writer.beginObject()
        if !isSilent {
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
                number: lastNumber, origin: origin, method: method, text: writer.bytes, deadline: deadline,
                isSentOnce: isSentOnce, isSilent: isSilent, strikes: strikes))
    }

    /// Removes and returns the next request, if one may be sent now.
    mutating func next() -> Request? {
        guard let request = queued.first, sent.count < Self.window else { return nil }
        // A suspect is always alone in flight, so checking any one in-flight request is enough.
        if let inFlight = sent.first?.value, max(inFlight.strikes, request.strikes) >= Self.suspect { return nil }
        queued.removeFirst()
        if !request.isSilent { sent[request.number] = request }
        return request
    }

    /// Removes the request that a response belongs to.
    mutating func answered(_ id: String?) -> Request? {
        guard let number = id.flatMap({ Int($0) }) else { return nil }
        return sent.removeValue(forKey: number)
    }

    /// Removes the oldest in-flight ping. Pings are matched by order, because their responses have no id.
    mutating func answeredPing() -> Request? {
        let ping = sent.values.filter { $0.method == "ping" }.min { $0.number < $1.number }
        return ping.flatMap { sent.removeValue(forKey: $0.number) }
    }

    /// Handles a disconnect. Moves retryable requests to the front of the queue, in order, and returns the rest. An
    /// expected disconnect adds no strikes.
    mutating func disconnected(code: Int, isExpected: Bool) -> [Request] {
        var inFlight = sent.values.sorted { $0.number < $1.number }
        let isAlone = inFlight.count == 1
        for index in inFlight.indices {
            if Self.blame.contains(code) {
                let isConvicted = isAlone && inFlight[index].strikes >= Self.suspect
                inFlight[index].strikes = isConvicted ? Self.guilty : max(Self.suspect, inFlight[index].strikes)
            } else if !isExpected {
                inFlight[index].strikes += 1
            }
        }
        let isOver = { (request: Request) in request.strikes >= Self.guilty || request.endsWithConnection }
        let over = inFlight.filter { isOver($0) || $0.isSentOnce } + queued.filter(isOver)
        let again = inFlight.filter { !isOver($0) && !$0.isSentOnce } + queued.filter { !isOver($0) }
        queued = CircularBuffer(again)
        sent = [:]
        return over
    }

    /// Removes and returns the requests that match a condition.
    mutating func remove(where condition: (Request) -> Bool) -> [Request] {
        let removed = sent.values.filter(condition).sorted { $0.number < $1.number } + queued.filter(condition)
        guard !removed.isEmpty else { return [] }
        for request in removed { sent[request.number] = nil }
        queued = CircularBuffer(queued.filter { !condition($0) })
        return removed
    }

    /// Removes an unsent call whose task was cancelled.
    mutating func cancel(_ call: CallID) {
        if let index = queued.firstIndex(where: { if case .call(call) = $0.origin { true } else { false } }) {
            queued.remove(at: index)
        }
    }

    /// Removes the queued requests, so that other requests can go first. Requeue them with ``append(_:)``.
    mutating func withdrawQueued() -> CircularBuffer<Request> {
        defer { queued = CircularBuffer() }
        return queued
    }

    mutating func append(_ requests: CircularBuffer<Request>) { queued.append(contentsOf: requests) }
}
