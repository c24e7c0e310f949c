import Broker
import Model

/// A short-lived broker session that submits a few requests and gets a reply to each. It is used by endpoints that have
/// no persistent connection, such as HTTP.
///
/// Only the event loop that runs the session may use this object.
final class HTTPCall {
    /// The size in bytes that is assumed for a reply while its messages are still being read from the log.
    private static let pendingPageBytes = 64 << 10
    /// The reason for ending a call whose client has disconnected.
    static let clientIsGone = "the client has disconnected"

    private let commands: [Command]
    /// The client's address; nil for internal calls.
    let address: NetworkAddress?
    /// When the principal's token expires. The session ends at that time.
    private let expiry: WallTime?
    /// One reply for each command, in the order of `commands`. An element is nil until its reply arrives.
    private var replies: [Reply?]
    private var missing: Int
    /// Counts the stored replies, including those of earlier calls for the same HTTP request.
    private var budget: ReplyBudget
    /// The number of unanswered commands that may change something.
    private var pendingWrites: Int
    private let isClientGone: (@Sendable () -> Bool)?
    private let requestBytes: Int
    private let each: (@Sendable (Reply) -> Void)?
    private var answer: (@Sendable ([Reply]) -> Void)?

    /// - Parameters:
    ///   - address: the client's address; nil for internal calls.
    ///   - earlierBytes: how many bytes are still in memory from earlier replies to the same HTTP request.
    ///   - requestBytes: the memory of the parsed request. It counts for eviction, but not for the limit on replies.
    ///   - isClientGone: returns true after the client has disconnected. Pass nil if the call must finish even without
    ///     a client.
    ///   - each: called with every reply as it arrives. A command can have several replies. Pass nil if you need only
    ///     the final one.
    ///   - answer: called once at the end, with the final reply to each command, in order.
    init(
        _ commands: [Command], as principal: Principal, from address: NetworkAddress? = nil,
        holding earlierBytes: Int = 0, requestBytes: Int = 0, isClientGone: (@Sendable () -> Bool)? = nil,
        each: (@Sendable (Reply) -> Void)? = nil, answer: @escaping @Sendable ([Reply]) -> Void
    ) {
        self.commands = commands
        self.address = address
        expiry = principal.expiry
        replies = Array(repeating: nil, count: commands.count)
        missing = commands.count
        budget = ReplyBudget(usedBytes: earlierBytes)
        self.requestBytes = requestBytes
        pendingWrites = commands.filter { !$0.isLookup }.count
        self.isClientGone = isClientGone
        self.each = each
        self.answer = answer
    }

    /// The session's requests, in order.
    var requests: [Request] {
        commands.enumerated().map { index, command in
            Request(reference: RequestReference(id: nil, method: "call", batch: UInt32(index)), command: command)
        }
    }

    /// The approximate memory of the call's request, messages and replies, in bytes.
    var heldBytes: Int {
        var bytes = requestBytes + budget.usedBytes
        for (command, reply) in zip(commands, replies) {
            switch command {
            case .publish: bytes += command.publishedBytes
            case .history, .numberedHistory, .row: if reply == nil { bytes += Self.pendingPageBytes }
            default: break
            }
        }
        return bytes
    }

    /// The size of the results that the call has collected, in bytes.
    var resultBytes: Int { budget.usedBytes }

    /// Whether the call can be dropped, because the client has disconnected and no writes are pending. Any remaining
    /// commands only read, and nobody would receive their results.
    var isAbandoned: Bool { pendingWrites == 0 && isClientGone?() == true }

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
        replies[index] = budget.admit(reply)
        if !commands[index].isLookup { pendingWrites -= 1 }
        missing -= 1
        return missing == 0
    }

    /// Ends the call early, like ``end(because:at:)``. To free memory, also replaces every reply that holds data with a
    /// refusal.
    func abort(because reason: String, at now: WallTime) {
        guard answer != nil else { return }
        for index in replies.indices where (replies[index]?.resultBytes ?? 0) > 0 { replies[index] = nil }
        budget = ReplyBudget()
        end(because: reason, at: now)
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

extension Command {
    /// The approximate memory of the message that the command publishes, in bytes; 0 for other commands.
    var publishedBytes: Int {
        guard case .publish(let publish) = self else { return 0 }
        return publish.payload.count + publish.headers.memorySize + publish.readerBytes
    }

    /// Whether the command changes nothing, and only looks up messages, topics or presence. Such a command can be
    /// dropped if its client has disconnected.
    fileprivate var isLookup: Bool {
        switch self {
        case .history, .numberedHistory, .row, .presence, .listTopics, .describeTopic, .topicPermission: true
        default: false
        }
    }
}
