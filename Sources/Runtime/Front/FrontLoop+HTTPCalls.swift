import Broker
import Model
import NIOCore

extension FrontLoop {
    /// Runs commands in order on behalf of one principal. `answer` receives one reply for each.
    func perform(
        _ commands: [Command], as principal: Principal, from address: NetworkAddress?,
        holding earlierBytes: Int, requestBytes: Int = 0, isClientGone: (@Sendable () -> Bool)?,
        answer: @escaping @Sendable ([Reply]) -> Void
    ) {
        let call = HTTPCall(
            commands, as: principal, from: address, holding: earlierBytes, requestBytes: requestBytes,
            isClientGone: isClientGone, each: nil, answer: answer)
        guard !commands.isEmpty else { return call.sendReplies() }
        guard !call.isAbandoned else { return call.end(because: HTTPCall.clientIsGone, at: settings.clock().wall) }
        let connection = open({ _ in .httpCall(call) }, principal: principal, speaking: SessionSummary.requestDialect)
        submit(call.requests, of: connection)
    }

    /// Runs a command that produces several replies. To get each reply after the first, call ``requestNextReply(_:)``.
    ///
    /// - Returns: the session, which the caller must close.
    func stream(
        _ command: Command, as principal: Principal, from address: NetworkAddress?,
        each: @escaping @Sendable (Reply) -> Void,
        ended: @escaping @Sendable () -> Void
    ) -> ConnectionID {
        let call = HTTPCall([command], as: principal, from: address, each: each) { _ in ended() }
        let connection = open({ _ in .httpCall(call) }, principal: principal, speaking: SessionSummary.requestDialect)
        // Pretend that the connection is congested, so that the broker holds back all replies after the first. Each
        // call to `requestNextReply` then releases one.
        congested(connection)
        submit(call.requests, of: connection)
        return connection
    }

    /// Requests the next reply. Call it after processing the previous one.
    func requestNextReply(_ connection: ConnectionID) {
        guard sessions.owner(of: connection) != nil else { return }
        drained(connection)
        congested(connection)
    }

    /// Submits the requests of an HTTP call or an event stream. Postpones them if the event loop has no time left for
    /// input.
    ///
    /// - Returns: the postponed requests, or nil if there are none. They run later automatically.
    @discardableResult
    func submit(_ requests: [Request], of connection: ConnectionID) -> PostponedRequests? {
        let requests = requests.map { (connection: connection, request: $0) }
        var postponed: PostponedRequests?
        let hadTime = input.runIfTimeIsLeft {
            submit(requests) { postponed = PostponedRequests($0, of: connection, arrival: $1, on: self) }
        }
        return hadTime
            ? postponed : PostponedRequests(requests[...], of: connection, arrival: shard.markArrival(), on: self)
    }
}

/// Requests from an HTTP call or an event stream that the event loop has put off until later. The ``InputScheduler``
/// decides when they run, as it does for input from other connections. Confined to one event loop.
final class PostponedRequests: ScheduledInput {
    var usage = RecentUsage()
    private let connection: ConnectionID
    private let arrival: Arrival
    private let loop: FrontLoop
    private var requests: [(connection: ConnectionID, request: Request)] = []

    /// - Parameter arrival: see ``FrontLoop/submit(_:arrival:postponing:)``.
    fileprivate init(
        _ requests: ArraySlice<(connection: ConnectionID, request: Request)>, of connection: ConnectionID,
        arrival: Arrival, on loop: FrontLoop
    ) {
        self.connection = connection
        self.arrival = arrival
        self.loop = loop
        self.requests = Array(requests)
        loop.input.enqueue(self, waitingBytes: 0)
    }

    var inputOwner: InputOwner { .client(loop.quotaOwner(of: connection, at: loop.address(of: connection))) }

    /// Adds a request behind the requests that are still waiting to be submitted. If none are waiting, returns false
    /// and does not add the request.
    func append(_ request: Request) -> Bool {
        guard !requests.isEmpty else { return false }
        requests.append((connection, request))
        return true
    }

    /// Replaces each request with the result of `transform`.
    func replace(_ transform: (Request) -> Request) {
        requests = requests.map { ($0.connection, transform($0.request)) }
    }

    /// Submits the requests, unless the session has ended.
    func runTurn() {
        let due = exchange(&requests, with: [])
        guard !loop.isStopping, loop.sessions.owner(of: connection) != nil else { return }
        loop.submit(due, arrival: arrival) { rest, _ in
            requests = Array(rest)
            loop.retries.schedule(for: connection) { self.loop.input.enqueue(self, waitingBytes: 0) }
        }
    }

    func endTurn() {}
}
