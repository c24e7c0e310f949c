import Broker
import Model
import NIOCore

extension FrontLoop {
    /// Runs commands in order on behalf of one principal. `answer` receives one reply for each.
    func perform(
        _ commands: [Command], as principal: Principal, from address: NetworkAddress?,
        holding earlierBytes: Int, isClientGone: (@Sendable () -> Bool)?,
        answer: @escaping @Sendable ([Reply]) -> Void
    ) {
        let call = HTTPCall(
            commands, as: principal, from: address, holding: earlierBytes, isClientGone: isClientGone, each: nil,
            answer: answer)
        guard !commands.isEmpty else { return call.sendReplies() }
        guard !call.isAbandoned else { return call.end(because: HTTPCall.clientIsGone, at: settings.clock().wall) }
        let connection = open({ _ in .httpCall(call) }, principal: principal, speaking: SessionSummary.requestDialect)
        submit(call.requests.map { (connection, $0) }) { PostponedCall(connection, on: self).postpone($0) }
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
        // Mark the session as congested. The broker then sends each further reply only when the caller asks for it.
        congested(connection)
        submit(call.requests.map { (connection, $0) })
        return connection
    }

    /// Requests the next reply. Call it after processing the previous one.
    func requestNextReply(_ connection: ConnectionID) {
        guard sessions.owner(of: connection) != nil else { return }
        drained(connection)
        congested(connection)
    }
}

/// The requests of an HTTP call that must wait for earlier changes to topics. Confined to its loop.
///
/// The loop allows only a limited amount of topic changes between two pauses. Connections compete for this budget in
/// the ``InputScheduler``, so the call queues there too. If it only retried on a timer, the connections could use up
/// the budget every time, and the call would wait forever.
private final class PostponedCall: ScheduledInput {
    var usage = RecentUsage()
    private let connection: ConnectionID
    private let loop: FrontLoop
    private var requests: [(connection: ConnectionID, request: Request)] = []

    init(_ connection: ConnectionID, on loop: FrontLoop) {
        self.connection = connection
        self.loop = loop
    }

    func postpone(_ rest: ArraySlice<(connection: ConnectionID, request: Request)>) {
        requests = Array(rest)
        loop.eventLoop.assumeIsolated().scheduleTask(in: FrontLoop.topicChangeRetry) {
            self.loop.input.enqueue(self, waitingBytes: 0)
        }
    }

    /// Submits the requests, unless the call has ended.
    func takeTurn() {
        guard !loop.isStopping, loop.sessions.owner(of: connection) != nil else { return }
        let due = requests
        loop.submit(due) { postpone($0) }
    }

    func endTurn() {}
}
