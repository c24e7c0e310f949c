import Broker
import JSON
import Model

/// One GraphQL operation on a WebSocket connection, from the `subscribe` message to the `complete` message.
struct GraphQLOperation {
    let id: String
    /// Identifies the operation within the connection. If the operation is a subscription, its broker session uses this
    /// number as its ``BranchID``.
    let number: UInt32
    /// The command that starts a subscription; `nil` for a query or mutation.
    let source: Command?
    /// Whether the client wants to be told the subscription's position (its cursors), so that it can resume later.
    let wantsNotices: Bool
    let plan: GraphQLPlan
    private var execution: GraphQLExecution
    private var pending: [GraphQLExecution.PendingCommand] = []
    private var waiting = 0
    private var budget = ReplyBudget()

    /// Creates an operation. For a subscription, reads its single root field to find out what to subscribe to.
    init(id: String, number: UInt32, plan: GraphQLPlan) throws(GraphQLError) {
        self.id = id
        self.number = number
        self.plan = plan
        execution = GraphQLExecution(plan)
        guard plan.operation.kind == .subscription, let field = plan.subscriptionField else {
            (source, wantsNotices) = (nil, false)
            return
        }
        let arguments = try plan.arguments(of: field)
        do throws(GraphQLError) {
            source = try GraphQLCommands.subscription(field.name, arguments)
        } catch {
            var error = error
            error.locations = [field.location]
            error.path = [.key(field.responseKey)]
            throw error
        }
        wantsNotices = arguments.bool("notices")
    }

    /// The approximate memory of the operation in bytes.
    var heldBytes: Int { execution.requestBytes + execution.heldBytes }

    var branch: BranchID { BranchID(rawValue: number) }

    /// The topic of a presence subscription; `nil` for other operations.
    var presenceTopic: TopicName? {
        guard case .subscribe(let subscribe)? = source, subscribe.presence == .observer else { return nil }
        return subscribe.filters.first?.exact
    }

    /// Whether this is a subscription to the node's metrics.
    var followsMetrics: Bool { if case .followFigures? = source { true } else { false } }

    /// The key under which the subscription's events appear in `data`: the field's alias or name.
    var responseKey: String { plan.subscriptionField?.responseKey ?? "" }

    var location: GraphQLError.Location? { plan.subscriptionField?.location }

    /// Whether the subscription names this topic, as opposed to matching it with a wildcard.
    func follows(exactly topic: TopicName) -> Bool {
        guard case .subscribe(let subscribe)? = source else { return false }
        return subscribe.filters.contains { $0.exact == topic }
    }

    // MARK: Queries and mutations

    /// Executes the operation until it finishes or needs more replies from the broker. In the second case, the result
    /// lists the commands to run. Pass each reply to ``answer(_:_:)``, together with the index of its command in that
    /// list.
    mutating func advance() -> GraphQLExecution.Outcome {
        let outcome = execution.advance()
        if case .needs(let pending) = outcome { (self.pending, waiting) = (pending, pending.count) }
        return outcome
    }

    /// Adds a reply. Returns whether it was the last outstanding reply.
    mutating func answer(_ index: Int, _ reply: Reply) -> Bool {
        guard pending.indices.contains(index) else { return false }
        let admitted = budget.admit(reply)
        execution.addReply(pending[index].path, admitted)
        waiting -= 1
        return waiting == 0
    }

    // MARK: Subscriptions

    /// How the subscription's events are encoded. An event is encoded only once for all subscriptions that have the
    /// same document and variables.
    var form: BranchForm {
        let plan = plan
        return BranchForm(
            body: EventEncoding(id: 70, variant: plan.key) { Self.result(plan, .messageEvent($0)) },
            head: GraphQLMessage.nextHead(id), tail: Array("}".utf8))
    }

    /// Encodes an event with metrics.
    func update(_ figures: NodeFigures) -> [UInt8] {
        GraphQLMessage.next(id, Self.result(plan, .metricsEvent(figures)))
    }

    /// Encodes a presence event.
    func update(_ presence: GraphQLPresence) -> [UInt8] {
        GraphQLMessage.next(id, Self.result(plan, .presenceEvent(presence)))
    }

    private static func result(_ plan: GraphQLPlan, _ root: GraphQLObject) -> [UInt8] {
        var execution = GraphQLExecution(plan, root: root)
        guard case .done(let result) = execution.advance() else {
            preconditionFailure("the event lacks a field")
        }
        return result
    }

    /// Encodes a report of lost messages.
    func gap(_ topic: TopicName, _ gap: Gap) -> [UInt8] {
        var error = GraphQLError(
            "messages \(gap.from) to \(gap.to) of partition \(gap.partition) are lost", at: location, code: "GAP")
        error.path = [.key(responseKey)]
        error.details = [
            GraphQLError.Detail(key: "topic", value: .text(topic.text)),
            GraphQLError.Detail(key: "partition", value: .text(gap.partition.description)),
            GraphQLError.Detail(key: "from", value: .number(gap.from)),
            GraphQLError.Detail(key: "to", value: .number(gap.to)),
            GraphQLError.Detail(key: "reason", value: .text(gap.reason.rawValue)),
        ]
        return GraphQLMessage.nextWithoutEvent(id, responseKey, errors: [error]) { _ in }
    }

    /// Encodes a `next` message that carries a notice in `extensions` instead of an event. `name` is the notice's key,
    /// and `body` writes its value.
    func notice(_ name: StaticString, _ body: (inout JSONWriter) -> Void) -> [UInt8] {
        GraphQLMessage.nextWithoutEvent(id, responseKey, errors: []) { writer in
            writer.key("extensions")
            writer.beginObject()
            writer.key(name)
            body(&writer)
            writer.endObject()
        }
    }
}

extension GraphQLPlan {
    /// The subscription's root field. A subscription has exactly one.
    var subscriptionField: GraphQLDocument.Field? {
        collection.groups(of: [operation.selections], on: "Subscription").first?.first
    }

    /// Returns the arguments of a root field.
    func arguments(of field: GraphQLDocument.Field) throws(GraphQLError) -> GraphQLArguments {
        guard let type = RoostSchema.schema[GraphQLSchema.root(of: operation.kind)],
            let definition = RoostSchema.field(field.name, of: type)
        else { return GraphQLArguments(values: [:]) }
        return GraphQLArguments(
            values: try GraphQLCoercion(schema: RoostSchema.schema).arguments(
                definition.arguments, given: field.arguments, variables: collection.variables, at: field.location))
    }
}
