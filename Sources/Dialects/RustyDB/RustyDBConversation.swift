import Broker
import JSON
import Model

/// One client's conversation in RustyDB's WebSocket API. Messages in both directions are `{type, payload, timestamp,
/// id?}`.
///
/// Each subscription has its own broker session, called a branch. The `id` of the `subscribe` message becomes the
/// subscription's id and appears in all its events. The server confirms a subscription once, when all its topics are
/// active.
///
/// RustyDB's documentation leaves some details open. Roost handles them as follows:
/// - The server sends no greeting. A `pong` has the id of its `ping`.
/// - Events are `data` messages whose `status` is `event`. Notices are `data` messages too. Their `status` is `gap`,
///   `cursor`, `metrics`, `auth_expiring` or `draining`.
/// - If a subscription has no id, the client ends it by listing the same topics in `unsubscribe`.
/// - The server refuses a `subscribe` whose id is already in use.
package final class RustyDBConversation: Dialect {
    package static let name = "RustyDB"

    /// The subscription that every client of this endpoint gets automatically.
    package enum Presubscription: Sendable {
        case nothing
        /// The metrics of the node and the cluster, once per second.
        case figures
    }

    /// The default rate limit in requests per second, from RustyDB's documentation.
    package static let defaultRate = 100

    /// The connection's main session receives no events, so it needs no encoding. Each subscription receives its events
    /// in a separate session.
    package let encoding = EventEncoding.none

    private let replies: RustyDBReplies
    private var subscriptions = RustyDBSubscriptions()
    private var queries: RustyDBQueries
    /// Whether the client still has to authenticate.
    private var mustAuthenticate = false
    private let presubscription: Presubscription

    package init(_ context: ConversationContext, follows presubscription: Presubscription = .nothing) {
        replies = RustyDBReplies(clock: context.clock)
        queries = RustyDBQueries(byteLimit: context.node.collectedBytes)
        self.presubscription = presubscription
    }

    package var heldBytes: Int { queries.bufferedBytes + subscriptions.heldBytes }

    package func confirmationSize(
        listing cursors: [(topic: TopicName, cursor: Cursor)], for reference: RequestReference
    ) -> Int {
        // One confirmation lists the topics of all the subscription's filters.
        guard let number = reference.batch, let subscription = subscriptions[BranchID(rawValue: number)],
            subscription.waiting == 1
        else { return 0 }
        return subscription.cursorBytes + listedSize(of: cursors)
    }

    package var authenticationGate: AuthenticationGate? { Self.gate }

    private static let gate = AuthenticationGate(key: "type", allowed: ["auth", "ping"])

    package var explainsRefusals: Bool { true }

    package var requestsPerSecond: Int? { Self.defaultRate }

    // MARK: From the client

    package func steps(for text: [UInt8]) -> [DialectStep] {
        var type = ""
        var id: [UInt8]?
        do throws(Refusal) {
            return try steps(for: try RustyDBMessage(text, type: &type, id: &id))
        } catch {
            // Send the refusal through the broker rather than directly. This keeps the replies in order, and counts the
            // invalid request towards the rate limit.
            return [.request(Request(reference: RequestReference(id: id, method: type), command: .refuse(error)))]
        }
    }

    private func steps(for message: RustyDBMessage) throws(Refusal) -> [DialectStep] {
        let reference = RequestReference(id: message.id, method: message.type)
        switch message.type {
        case "auth":
            return [.request(Request(reference: reference, command: try RustyDBRequests.authenticate(message.payload)))]
        case "ping": return [.request(Request(reference: reference, command: .ping))]
        case "publish":
            return [.request(Request(reference: reference, command: try RustyDBRequests.publish(message.payload)))]
        case "subscribe": return try subscribe(message)
        case "unsubscribe": return try unsubscribe(message)
        case "query":
            let (query, isStreaming) = try RustyDBRequests.query(message.payload)
            return [ask(query, try queries.register(message.id, isStreaming: isStreaming), id: message.id)]
        case "batch":
            let batch = try RustyDBRequests.batch(message.payload)
            return zip(batch, try queries.register(message.id, batch: batch.count)).map { ask($0, $1, id: nil) }
        default:
            throw .invalidMessage("unknown type \"\(message.type.excerpt())\"; \(RustyDBMessage.typesKnown)")
        }
    }

    private func ask(_ query: Query, _ number: UInt32, id: [UInt8]?) -> DialectStep {
        .request(
            Request(reference: RequestReference(id: id, method: "query", batch: number), command: .query(query)))
    }

    private func subscribe(_ message: RustyDBMessage) throws(Refusal) -> [DialectStep] {
        if let query = try RustyDBRequests.liveQuery(message.payload) {
            if let id = message.id, queries.isRunning(id) || subscriptions.contains(id) {
                throw .invalidMessage(
                    "the id \(String(decoding: id, as: UTF8.self)) is already used by another subscription")
            }
            return [ask(query, try queries.register(message.id, isStreaming: true), id: message.id)]
        }
        let subscribe = try RustyDBRequests.subscribe(message.payload)
        let branch = try subscriptions.register(message.id, subscribe.filters)
        let reference = RequestReference(id: message.id, method: "subscribe", batch: branch.rawValue)
        return [
            .open(branch, RustyDBEvents.form(id: message.id)),
            .requestOn(branch, Request(reference: reference, command: .subscribe(subscribe))),
        ]
    }

    private func unsubscribe(_ message: RustyDBMessage) throws(Refusal) -> [DialectStep] {
        if let id = message.id, queries.isRunning(id) {
            return [
                .request(Request(reference: RequestReference(id: id, method: "unsubscribe"), command: .cancelQuery(id)))
            ]
        }
        let topics = message.id == nil ? try RustyDBRequests.topics(message.payload) : []
        guard let branch = subscriptions.remove(message.id, topics) else {
            throw .invalidMessage(
                message.id.map { "no subscription has the id \(String(decoding: $0, as: UTF8.self))" }
                    ?? "no subscription without an id has these topics")
        }
        return [
            .end(branch),
            .request(Request(reference: RequestReference(id: message.id, method: "unsubscribe"), command: .ping)),
        ]
    }

    // MARK: From the core

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        switch reference.method {
        case "subscribe": return subscriptionSteps(reply, reference)
        case "unsubscribe":
            switch reply {
            case .pong, .queriesCancelled: return [.send(replies.unsubscribed(id: reference.id))]
            default: break
            }
        case "query": return querySteps(reply, reference)
        case "auth":
            guard case .authenticated = reply, mustAuthenticate else { break }
            mustAuthenticate = false
            return [.send(replies.text(reply, to: reference))] + presubscribe()
        default: break
        }
        return [.send(replies.text(reply, to: reference))]
    }

    private func querySteps(_ reply: Reply, _ reference: RequestReference) -> [DialectStep] {
        // `reference.batch` holds the query's number. It is nil if the query was refused before it got one.
        guard let number = reference.batch else { return [.send(replies.text(reply, to: reference))] }
        let outcome: RustyDBQueries.Outcome
        switch reply {
        case .rows(let chunk): outcome = queries.add(chunk, to: number)
        case .refused(let refusal): outcome = queries.fail(number, refusal)
        default: outcome = queries.fail(number, .internal("the broker sent an unexpected reply"))
        }
        switch outcome {
        case .wait: return []
        case .payloads(let payloads, let id):
            return payloads.map { .send(replies.message(isError: $0.isError, $0.payload, id: id)) }
        case .batch(let results, let id): return [.send(replies.batch(results, id: id))]
        }
    }

    private func subscriptionSteps(_ reply: Reply, _ reference: RequestReference) -> [DialectStep] {
        guard let number = reference.batch else { return [.send(replies.text(reply, to: reference))] }
        let branch = BranchID(rawValue: number)
        switch reply {
        case .subscribed(_, let cursors, _, _):
            guard let subscription = subscriptions.addCursors(branch, cursors) else { return [] }
            return [.send(replies.subscribed(subscription.topics, subscription.cursors, id: reference.id))]
        case .followingFigures: return []
        case .refused(let refusal):
            // If the broker refuses one topic, end the whole subscription. No confirmation has been sent yet, because
            // that requires all topics to succeed.
            guard subscriptions.remove(branch) else { return [] }
            return [.end(branch), .send(replies.refusal(refusal, id: reference.id))]
        case .unsubscribed, .published, .topicCreated, .topicChanged, .topicDestroyed, .topics, .topic, .permission,
            .history, .row, .rows, .queriesCancelled, .presence, .presenceSet, .typingNoted, .requested, .acknowledged,
            .consumer, .retained, .authenticated, .cluster, .figures, .traced, .pong, .numbered, .instructed, .census:
            return [.send(replies.text(reply, to: reference))]
        }
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        guard let branch else { return steps(for: notice) }
        guard let subscription = subscriptions[branch] else { return [] }
        let id = subscription.id
        switch notice {
        case .gap(let topic, let gap): return [.send(replies.gap(topic, gap, id: id))]
        case .cursor(let topic, let cursor): return [.send(replies.cursor(topic, cursor, id: id))]
        case .subscriptionEnded(_, let refusal): return [.send(replies.refusal(refusal, id: id))]
        case .figures(let report): return [.send(replies.figures(report, id: id))]
        case .figuresEnded(let refusal):
            subscriptions.remove(branch)
            return [.end(branch), .send(replies.refusal(refusal, id: id))]
        case .event, .opened, .presence, .presenceCount, .typing, .request, .work, .consumer, .refused, .tokenExpiring,
            .draining, .instruction:
            return []
        }
    }

    private func steps(for notice: Notice) -> [DialectStep] {
        switch notice {
        case .opened(_, _, let limit):
            mustAuthenticate = limit != nil
            return mustAuthenticate ? [] : presubscribe()
        case .refused(let refusal):
            return [
                .send(replies.refusal(refusal, id: nil, type: refusal.isAuthenticationFailure ? "auth_error" : "error"))
            ]
        case .tokenExpiring(let time): return [.send(replies.expiring(time))]
        case .draining(let retryAfter, let nodes): return [.send(replies.draining(retryAfter, nodes))]
        case .event, .gap, .cursor, .subscriptionEnded, .presence, .presenceCount, .typing, .request, .work, .consumer,
            .figures, .figuresEnded, .instruction:
            return []
        }
    }

    /// Starts the endpoint's automatic subscription, if the endpoint has one. Every client gets this subscription after
    /// authenticating.
    private func presubscribe() -> [DialectStep] {
        guard case .figures = presubscription else { return [] }
        let branch: BranchID
        do throws(Refusal) {
            branch = try subscriptions.register(nil, [])
        } catch {
            // `register` should never fail here, because this is the client's first subscription. If it fails anyway,
            // send the client an error.
            return [.request(Request(reference: RequestReference(id: nil, method: ""), command: .refuse(error)))]
        }
        let reference = RequestReference(id: nil, method: "subscribe", batch: branch.rawValue)
        return [
            .open(branch, RustyDBEvents.form(id: nil)),
            .requestOn(branch, Request(reference: reference, command: .followFigures)),
        ]
    }
}
