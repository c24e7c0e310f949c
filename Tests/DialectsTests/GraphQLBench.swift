import Broker
import Dialects
import JSON
import Model
import Testing

/// Test harness for a conversation at any WebSocket endpoint. It records the requests to the broker, and the test
/// supplies the replies.
final class GraphQLBench {
    let conversation: any Dialect
    /// The requests to the broker in order, each with its branch (an additional session of the connection).
    private(set) var requests: [(branch: BranchID?, request: Request)] = []
    private(set) var forms: [BranchID: BranchForm] = [:]

    init(path: String = "/graphql/ws", subprotocol: String? = "graphql-transport-ws") {
        var context = ConversationContext(node: "node-a", cluster: "roost") { time.wall }
        context.subprotocol = subprotocol
        guard let endpoint = DialectTable.endpoint(atPath: path, query: "") else {
            preconditionFailure("\(path) is an endpoint")
        }
        conversation = endpoint.open(context)
    }

    /// Opens the session.
    func open(unauthenticated: Bool = false) -> [String] {
        let principal = unauthenticated ? Principal(user: "", roles: []) : Principal(user: "alice", roles: ["user"])
        return record(
            conversation.steps(
                for: .opened(session: "s1", principal, authenticateWithin: unauthenticated ? .seconds(10) : nil),
                on: nil))
    }

    /// Opens the session and sends `connection_init`.
    func initialised() -> GraphQLBench {
        _ = open()
        _ = send(#"{"type":"connection_init"}"#)
        return self
    }

    func send(_ text: String) -> [String] { record(conversation.steps(for: Array(text.utf8))) }

    func notify(_ notice: Notice, _ branch: BranchID? = nil) -> [String] {
        record(conversation.steps(for: notice, on: branch))
    }

    func wake() -> [String] { record(conversation.stepsWhenDue()) }

    /// Answers the oldest open request.
    func answer(_ reply: Reply) -> [String] {
        guard !requests.isEmpty else { return ["nothing was asked"] }
        return record(conversation.steps(for: reply, to: requests.removeFirst().request.reference))
    }

    private func record(_ steps: [DialectStep]) -> [String] {
        if case .yield? = steps.last { return record(steps.dropLast() + conversation.stepsAfterYield()) }
        return steps.compactMap { step in
            switch step {
            case .request(let request):
                requests.append((nil, request))
                return nil
            case .requestOn(let branch, let request):
                requests.append((branch, request))
                return nil
            case .open(let branch, let form):
                forms[branch] = form
                return nil
            case .end(let branch):
                forms[branch] = nil
                return "end \(branch.rawValue)"
            case .send(let text), .sendBinary(let text): return String(decoding: text, as: UTF8.self)
            case .close(let code, let reason): return "close \(code) \(reason)"
            case .logIn, .setReading, .updateEncoding, .discardWill, .yield: return "\(step)"
            case .wake(let delay): return "wake after \(delay.components.seconds) s"
            }
        }
    }
}

/// Runs a request over HTTP and returns the response. `reply` supplies the reply to each command.
func graphQL(
    _ query: String, variables: String = "{}", operation: String? = nil, limits: GraphQLLimits = GraphQLLimits(),
    _ reply: (Command) -> Reply = { _ in .refused(.internal("nothing is asked in this test")) }
) -> String {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("query")
    writer.string(query)
    writer.key("variables")
    writer.raw(Array(variables.utf8))
    if let operation {
        writer.key("operationName")
        writer.string(operation)
    }
    writer.endObject()
    do throws(GraphQLCall.Rejected) {
        var call = try GraphQLCall(body: writer.bytes, limits: limits)
        while true {
            switch call.advance() {
            case .done(let response): return String(decoding: response, as: UTF8.self)
            case .needs(let commands): call.addReplies(commands.map(reply))
            }
        }
    } catch {
        return String(decoding: error.response, as: UTF8.self)
    }
}

func definition(_ text: String) -> TopicDefinition {
    TopicDefinition(
        name: name(text), generation: 1, kind: .stream, durability: .disk, owner: "alice", groups: [], created: time,
        creator: partition.origin, settings: TopicSettings(retention: Retention(messages: 10), permission: .ownerOnly))
}

func description(_ text: String, messages: UInt64 = 3) -> Reply {
    .topic(
        TopicDescription(
            definition: definition(text), statistics: TopicStatistics(messages: messages, bytes: 40), subscribers: 2,
            heads: Cursor([partition: 6])))
}

let report = StatusReport(
    figures: NodeFigures(
        node: "node-a", cpu: 45.2, memory: 1_024_000_000, connections: 3, subscriptions: 4, messagesIn: 5,
        messagesOut: 6,
        topics: 7),
    cluster: ClusterSummary(
        node: "node-a", cluster: "roost", digest: "00ff",
        members: [
            ClusterSummary.Member(
                id: "01", name: "node-a", state: "alive", incarnation: 0, listen: "127.0.0.1:6336", lag: 0,
                isConnected: true)
        ]))

/// All refusals of the broker. The `switch` makes the compiler report missing ones.
let refusals: [Refusal] = {
    let all: [Refusal] = [
        .authenticationRequired, .authenticationFailed("bad"), .authenticationExpired,
        .permissionDenied(action: "read", topic: "chat"), .invalidMessage("wrong"), .topicUnknown(name("chat")),
        .topicExists(name("chat")), .rowUnknown(name("chat"), "a"), .notATable(name("chat")),
        .notSupported("not yet"), .cursorTooOld(name("chat"), []), .notReplicated("late"),
        .rateLimited, .connectionLimit, .addressLimit, .connectRateLimit, .originForbidden("http://evil"),
        .subscriptionLimit(3), .queryWrong("wrong"), .tableUnknown("chat"), .queryLimit(3), .queryShare(3),
        .queryQueueLimit(3, bytes: 4), .presenceLimit(3), .groupLimit(name("chat"), own: 3, all: 4),
        .requestFailed(.nodeBusy), .traceLimit(3), .consumerGroupLimit(3, isPerTopic: true),
        .draining, .unavailable("the disk is full"), .memberUnknown("node-9"), .memberNeeded("it lives"),
        .scheduleUnknown("s"), .scheduleLimit(.ids), .backupUnderWay("since noon"), .internal("broken"),
        .diskShareUsedUp,
    ]
    for refusal in all {
        switch refusal {
        case .authenticationRequired, .authenticationFailed, .authenticationExpired, .permissionDenied, .invalidMessage,
            .topicUnknown, .topicExists, .rowUnknown, .notATable, .notSupported, .cursorTooOld, .notReplicated,
            .rateLimited, .connectionLimit, .addressLimit, .connectRateLimit, .originForbidden, .subscriptionLimit,
            .queryWrong, .tableUnknown, .queryLimit,
            .queryShare, .queryQueueLimit, .presenceLimit, .groupLimit, .traceLimit, .requestFailed, .draining,
            .unavailable, .consumerGroupLimit, .diskShareUsedUp,
            .memberUnknown, .memberNeeded, .scheduleUnknown, .scheduleLimit, .backupUnderWay, .internal:
            break
        }
    }
    return all
}()
