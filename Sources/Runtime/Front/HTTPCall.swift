import Broker
import Model

/// A short-lived broker session that submits a few requests and gets a reply to each. It is used by endpoints that have
/// no persistent connection, such as HTTP.
///
/// Confined to its loop.
final class HTTPCall {
    private let commands: [Command]
    /// The client's address; nil for internal calls.
    let address: NetworkAddress?
    /// When the principal's token expires. The session ends at that time.
    private let expiry: WallTime?
    /// The last reply to each command; nil until it arrives.
    private var replies: [Reply?]
    private var missing: Int
    private let each: (@Sendable (Reply) -> Void)?
    private var answer: (@Sendable ([Reply]) -> Void)?

    /// - Parameters:
    ///   - address: the client's address; nil for internal calls.
    ///   - each: called with every reply as it arrives; nil if only the last reply to each command matters.
    ///   - answer: called once at the end, with one reply for each command, in order.
    init(
        _ commands: [Command], as principal: Principal, from address: NetworkAddress? = nil,
        each: (@Sendable (Reply) -> Void)? = nil, answer: @escaping @Sendable ([Reply]) -> Void
    ) {
        self.commands = commands
        self.address = address
        expiry = principal.expiry
        replies = Array(repeating: nil, count: commands.count)
        missing = commands.count
        self.each = each
        self.answer = answer
    }

    /// The session's requests, in order.
    var requests: [Request] {
        commands.enumerated().map { index, command in
            Request(reference: RequestReference(id: nil, method: "call", batch: UInt32(index)), command: command)
        }
    }

    /// Stores a reply. Returns whether all commands have been answered.
    ///
    /// Replies can arrive in any order: while one command waits for the disk, later commands may already be answered.
    func record(_ reply: Reply, to reference: RequestReference) -> Bool {
        guard let index = reference.batch.map(Int.init), replies.indices.contains(index), replies[index] == nil else {
            return false
        }
        let reply =
            reply.answers(commands[index])
            ? reply : .refused(.internal("the broker returned an unexpected reply"))
        each?(reply)
        guard reply.isLast else { return false }
        replies[index] = reply
        missing -= 1
        return missing == 0
    }

    /// Ends the call early. Each command that has not been answered yet gets a refusal as its reply.
    func end(because reason: String, at now: WallTime) {
        let hasExpired = expiry.map { $0 <= now } ?? false
        let refusal =
            hasExpired ? Refusal.authenticationExpired : .unavailable("the session ended before the answer: \(reason)")
        for index in replies.indices where replies[index] == nil {
            replies[index] = .refused(refusal)
            each?(.refused(refusal))
        }
        sendReplies()
    }

    /// Passes the replies to `answer`. Further calls do nothing.
    func sendReplies() {
        answer?(replies.compactMap { $0 })
        answer = nil
    }
}

extension FrontLoop {
    /// Runs commands in order on behalf of one principal. `answer` receives one reply for each.
    func perform(
        _ commands: [Command], as principal: Principal, from address: NetworkAddress?,
        answer: @escaping @Sendable ([Reply]) -> Void
    ) {
        let call = HTTPCall(commands, as: principal, from: address, answer: answer)
        guard !commands.isEmpty else { return call.sendReplies() }
        let connection = open({ _ in .httpCall(call) }, principal: principal, speaking: SessionSummary.requestDialect)
        submit(call.requests.map { (connection, $0) })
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
        guard owner(connection) != nil else { return }
        drained(connection)
        congested(connection)
    }
}
