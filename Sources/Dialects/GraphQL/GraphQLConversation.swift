import Broker
import DequeModule
import JSON
import Model

/// Serves GraphQL over WebSocket to one client, using the subprotocol `graphql-transport-ws`.
///
/// Every subscription runs in its own broker session. This lets a client subscribe to a topic several times, with
/// different start positions. Each message is encoded once for all subscriptions with the same document and variables.
///
/// Where the subprotocol's specification is silent, Roost behaves as follows:
/// - A missing or unknown subprotocol closes the connection with 4406, and a binary message closes it with 4400.
/// - If a subscription's topic is deleted or the client loses read permission, the client receives an `error` message.
/// - Lost messages are reported in a `next` message with the error `GAP`. The subscription continues.
/// - Warnings about an expiring token or an exceeded rate limit are sent in the `payload` of a `ping` message.
package final class GraphQLConversation: Dialect {
    package static let name = "GraphQL"

    package static let subprotocol = "graphql-transport-ws"
    /// How long a client may take to send `connection_init`: 3 s.
    package static let initialisationLimit: Duration = .seconds(3)
    /// The size limit of an operation's id in bytes.
    static let idLimit = 256

    /// `.none`, because the connection's main session receives no events. Each subscription receives its events in a
    /// separate session (a branch).
    package let encoding = EventEncoding.none
    /// True, because even a short GraphQL document can run for a tenth of a second and produce megabytes of output.
    package var hasCostlyMessages: Bool { true }

    private let context: ConversationContext
    private var stage = Stage.opened
    /// Whether the client still has to authenticate.
    private var mustAuthenticate = false
    /// The operations, keyed by an internal number. The client's id would be a poor key, because a string full of
    /// Unicode combining marks is slow to look up.
    private var operations: [UInt32: GraphQLOperation] = [:]
    private var lastNumber: UInt32 = 0
    /// The numbers of the operations by their ids.
    private var numbers: [String: UInt32] = [:]
    /// The operations that have received all their replies from the broker and are waiting to continue. Each element is
    /// a key of `operations`.
    private var ready = Deque<UInt32>()

    private enum Stage {
        case opened
        case verifying
        case acknowledged
    }

    package init(_ context: ConversationContext) {
        self.context = context
    }

    package var heldBytes: Int { operations.values.reduce(0) { $0 + $1.heldBytes } }

    package func confirmationSize(
        listing cursors: [(topic: TopicName, cursor: Cursor)], for reference: RequestReference
    ) -> Int {
        reference.batch.flatMap { operations[$0] }?.wantsNotices == true ? listedSize(of: cursors) : 0
    }

    package var authenticationGate: AuthenticationGate? { Self.gate }

    /// The filter for messages from unauthenticated clients. It allows every message type of the subprotocol.
    ///
    /// Even `subscribe` passes, because the protocol requires the close code 4401 if a client subscribes before it is
    /// authenticated. The conversation sends that code itself, before any GraphQL is parsed.
    private static let gate = AuthenticationGate(
        key: "type", allowed: ["connection_init", "ping", "pong", "subscribe", "complete"])

    // MARK: From the client

    package func steps(for text: [UInt8]) -> [DialectStep] {
        let message: GraphQLMessage
        do throws(GraphQLMessage.Malformed) {
            message = try GraphQLMessage(text)
        } catch {
            return [.close(code: 4400, reason: error.message)]
        }
        switch message {
        case .initialise(let token): return initialise(token)
        case .ping(let payload):
            // The ping goes through the broker, so that it counts towards the rate limit.
            return [.request(Request(reference: RequestReference(id: payload, method: "ping"), command: .ping))]
        case .pong: return []
        case .subscribe(let id, let payload): return subscribe(id, payload)
        case .complete(let id): return numbers[id].map { end($0) } ?? []
        }
    }

    package func steps(forBinary bytes: [UInt8]) -> [DialectStep]? {
        [.close(code: 4400, reason: "Only text messages are accepted")]
    }

    private func initialise(_ token: String?) -> [DialectStep] {
        guard case .opened = stage else { return [.close(code: 4429, reason: "Too many initialisation requests")] }
        if let token {
            stage = .verifying
            return [
                .request(
                    Request(
                        reference: RequestReference(id: nil, method: "init"), command: .authenticate(token: token)))
            ]
        }
        if mustAuthenticate { return [.close(code: 4403, reason: "Forbidden: send a token as \"authorization\"")] }
        return acknowledge()
    }

    private func acknowledge() -> [DialectStep] {
        stage = .acknowledged
        return [.send(Array(#"{"type":"connection_ack"}"#.utf8))]
    }

    private func subscribe(_ id: String, _ payload: JSONView) -> [DialectStep] {
        guard case .acknowledged = stage else { return [.close(code: 4401, reason: "Unauthorized")] }
        guard numbers[id] == nil else {
            return [.close(code: 4409, reason: "Subscriber for \(id.excerpt()) already exists")]
        }
        let plan: GraphQLPlan
        do throws(GraphQLPlan.Rejection) {
            let request: GraphQLRequest
            do throws(GraphQLError) { request = try GraphQLRequest(payload) } catch {
                return [.close(code: 4400, reason: error.message)]
            }
            plan = try GraphQLPlan(request, limits: context.graphQL)
        } catch {
            return [.send(GraphQLMessage.error(id, error.errors))]
        }
        guard operations.count < BranchID.limit else {
            return [
                .send(GraphQLMessage.error(id, [GraphQLError(.subscriptionLimit(BranchID.limit), at: nil, path: [])]))
            ]
        }
        lastNumber = BranchID(rawValue: lastNumber).next { operations[$0.rawValue] != nil }.rawValue
        let number = lastNumber
        do throws(GraphQLError) {
            try checkSize(adding: plan)
            let operation = try GraphQLOperation(id: id, number: number, plan: plan)
            try checkDuplicates(of: operation)
            operations[number] = operation
            numbers[id] = number
            return startOperation(operation)
        } catch {
            return [.send(GraphQLMessage.error(id, [error]))]
        }
    }

    /// Throws if adding `plan` would exceed the connection's memory limit for operations. The limit is lower for
    /// subscriptions, because they last longer than queries.
    private func checkSize(adding plan: GraphQLPlan) throws(GraphQLError) {
        let isSubscription = plan.operation.kind == .subscription
        let limit = isSubscription ? GraphQLLimits.subscriptionBytes : GraphQLLimits.unansweredBytes
        var total = plan.size
        for other in operations.values where (other.source != nil) == isSubscription { total += other.plan.size }
        guard total <= limit else {
            let kind = isSubscription ? "subscriptions" : "unanswered queries and mutations"
            throw GraphQLError(
                "the \(kind) of a connection may have at most \(limit >> 20) MiB in total; send fewer or smaller ones",
                code: "QUERY_TOO_COMPLEX")
        }
    }

    /// Throws if the connection already has too many subscriptions to the same presence events or metrics.
    private func checkDuplicates(of operation: GraphQLOperation) throws(GraphQLError) {
        let count: Int
        let subject: String
        if let topic = operation.presenceTopic {
            count = operations.values.count { $0.presenceTopic == topic }
            subject = "the presence of one topic"
        } else if operation.followsMetrics {
            count = operations.values.count { $0.followsMetrics }
            subject = "the metrics"
        } else {
            return
        }
        let limit = GraphQLLimits.duplicateSubscriptions
        guard count < limit else {
            throw GraphQLError(
                "a connection may have at most \(limit) subscriptions to \(subject); end one first",
                at: operation.location, code: Refusal.subscriptionLimit(limit).code)
        }
    }

    private func startOperation(_ operation: GraphQLOperation) -> [DialectStep] {
        guard let source = operation.source else { return advance(operation.number) }
        let reference = RequestReference(id: nil, method: "subscribe", batch: operation.number)
        return [
            .open(operation.branch, operation.form),
            .requestOn(operation.branch, Request(reference: reference, command: source)),
        ]
    }

    /// Continues to execute a query or mutation. Returns either further commands for the broker, or the response for
    /// the client.
    private func advance(_ number: UInt32) -> [DialectStep] {
        guard let outcome = operations[number]?.advance(), let id = operations[number]?.id else { return [] }
        switch outcome {
        case .needs(let pending):
            return pending.indices.map { index in
                .request(
                    Request(
                        reference: RequestReference(id: Array("\(index)".utf8), method: "ask", batch: number),
                        command: pending[index].command))
            }
        case .done(let result):
            remove(number)
            return [.send(GraphQLMessage.next(id, result)), .send(GraphQLMessage.complete(id))]
        }
    }

    /// Continues the operation that has waited longest.
    package func stepsAfterYield() -> [DialectStep] {
        guard let number = ready.popFirst() else { return [] }
        let steps = advance(number)
        return ready.isEmpty ? steps : steps + [.yield]
    }

    private func end(_ number: UInt32) -> [DialectStep] {
        guard let operation = remove(number), operation.source != nil else { return [] }
        return [.end(operation.branch)]
    }

    @discardableResult
    private func remove(_ number: UInt32) -> GraphQLOperation? {
        guard let operation = operations.removeValue(forKey: number) else { return nil }
        numbers[operation.id] = nil
        return operation
    }

    // MARK: From the core

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        switch reference.method {
        case "ping": return [.send(GraphQLMessage.pong(reference.id))]
        case "init":
            if case .refused(let refusal) = reply {
                return [.close(code: 4403, reason: "Forbidden: \(refusal.sentence)")]
            }
            return acknowledge()
        default: break
        }
        // Ignore the reply if the client has already ended the operation with `complete`.
        guard let number = reference.batch, operations[number] != nil else { return [] }
        if reference.method == "ask" {
            guard let index = reference.id.flatMap({ Int(String(decoding: $0, as: UTF8.self)) }),
                operations[number]?.answer(index, reply) == true
            else { return [] }
            // Queue the operation instead of continuing it now. Many operations can get their replies at the same
            // moment, and running them all at once would block the event loop.
            ready.append(number)
            return ready.count == 1 ? [.yield] : []
        }
        if case .refused(let refusal) = reply { return fail(number, refusal) }
        if let steps = presenceSteps(reply, number) { return steps }
        guard case .subscribed(_, let cursors, _, _) = reply, let operation = operations[number], operation.wantsNotices
        else {
            return []
        }
        return [.send(operation.notice("subscribed") { GraphQLMessage.cursors(cursors, to: &$0) })]
    }

    /// Handles the broker's two replies when a presence subscription starts. The first reply confirms the subscription,
    /// so this method requests the topic's members. The second reply lists the members, and this method sends them to
    /// the client.
    ///
    /// Returns `nil` if the operation is not a presence subscription.
    private func presenceSteps(_ reply: Reply, _ number: UInt32) -> [DialectStep]? {
        guard let operation = operations[number], let topic = operation.presenceTopic else { return nil }
        switch reply {
        case .subscribed:
            let reference = RequestReference(id: nil, method: "subscribe", batch: operation.number)
            return [.requestOn(operation.branch, Request(reference: reference, command: .presence(topic)))]
        case .presence(let topic, let list): return [.send(operation.update(GraphQLPresence(topic, list)))]
        default: return []
        }
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        guard let branch else { return steps(for: notice) }
        guard let operation = operations[branch.rawValue] else { return [] }
        switch notice {
        case .presence(let event): return [.send(operation.update(GraphQLPresence(event)))]
        case .presenceCount(let topic, let count):
            return [.send(operation.update(GraphQLPresence(topic, count: count)))]
        // A presence subscription receives no messages, so gaps and cursors do not concern it.
        case .gap where operation.presenceTopic != nil, .cursor where operation.presenceTopic != nil: return []
        case .gap(let topic, let gap): return [.send(operation.gap(topic, gap))]
        case .cursor(let topic, let cursor):
            guard operation.wantsNotices else { return [] }
            return [.send(operation.notice("cursor") { GraphQLMessage.cursors([(topic, cursor)], to: &$0) })]
        case .subscriptionEnded(let topic, let refusal):
            // If one topic fails, a wildcard subscription continues with its other topics.
            return operation.follows(exactly: topic) ? fail(operation.number, refusal) : []
        case .figures(let report): return [.send(operation.update(report.figures))]
        case .figuresEnded(let refusal): return fail(operation.number, refusal)
        case .event, .opened, .typing, .request, .work, .consumer, .refused, .tokenExpiring, .draining, .instruction:
            return []
        }
    }

    private func steps(for notice: Notice) -> [DialectStep] {
        switch notice {
        case .opened(_, _, let limit):
            guard context.subprotocol == Self.subprotocol else {
                return [.close(code: 4406, reason: "Subprotocol not acceptable: use \(Self.subprotocol)")]
            }
            mustAuthenticate = limit != nil
            return [.wake(after: Self.initialisationLimit)]
        case .refused(let refusal):
            return [.send(GraphQLMessage.ping(code: refusal.code, message: refusal.sentence, time: nil))]
        case .tokenExpiring(let time):
            return [.send(GraphQLMessage.ping(code: "AUTH_EXPIRING", message: "the token expires soon", time: time))]
        case .event, .gap, .cursor, .subscriptionEnded, .presence, .presenceCount, .typing, .request, .work, .consumer,
            .figures, .figuresEnded, .draining, .instruction:
            return []
        }
    }

    package func stepsWhenDue() -> [DialectStep] {
        guard case .opened = stage else { return [] }
        return [.close(code: 4408, reason: "Connection initialisation timeout")]
    }

    /// Ends an operation and sends the client an `error` message.
    private func fail(_ number: UInt32, _ refusal: Refusal) -> [DialectStep] {
        guard let operation = operations[number] else { return [] }
        let error = GraphQLError(refusal, at: operation.location, path: [.key(operation.responseKey)])
        return end(number) + [.send(GraphQLMessage.error(operation.id, [error]))]
    }
}
