import Broker
import JSON
import Model

/// Executes a GraphQL request (GraphQL October 2021 §6) in rounds.
///
/// Some fields need a reply from the broker. Each round resolves as many fields as it can with the replies received so
/// far. It returns the commands that the broker still has to run. When no commands remain, the response is complete.
///
/// For a mutation, the commands for all fields are sent in one round. The broker runs these commands in order, so each
/// takes effect before the next (§6.2.2).
struct GraphQLExecution: Sendable {
    let plan: GraphQLPlan
    /// The root object, on which the operation's top-level fields are resolved.
    private let root: GraphQLObject
    private var replies: [[GraphQLError.PathPart]: Reply] = [:]
    /// The approximate memory of the stored replies in bytes.
    private(set) var heldBytes = 0
    private var errors: [GraphQLError] = []
    private var missing: [PendingCommand] = []
    /// The paths of ``missing``, for fast lookup.
    private var missingPaths: Set<[GraphQLError.PathPart]> = []
    private var bytes = 0
    private var visits = 0
    /// The error that aborts execution when the response exceeds its size limit.
    private var excess: GraphQLError?

    /// The error to report if the broker's reply does not match the command.
    static let unexpectedReply = Refusal.internal("the broker sent an unexpected reply")

    /// The maximum number of errors in a response. Additional errors are omitted.
    private static let errorLimit = 100
    /// Each reply counts as at least 64 KiB, because `Reply.resultBytes` does not cover every kind of reply.
    private static let minimumReplyBytes = 65_536

    /// A command that the broker must answer before a field can be resolved.
    struct PendingCommand: Sendable {
        /// The path of the field in the response. It ends in an empty key if the fields of an object share the reply.
        let path: [GraphQLError.PathPart]
        let command: Command
    }

    /// The result of ``advance()``: either further commands for the broker, or the finished response.
    enum Outcome: Sendable {
        /// Run these commands in order, pass the replies to ``addReply(_:_:)``, and call ``advance()`` again.
        case needs([PendingCommand])
        /// The response: an object with `data`, and with `errors` if there are any.
        case done([UInt8])
    }

    /// - Parameter root: the event that a subscription is delivering; `nil` for queries and mutations.
    init(_ plan: GraphQLPlan, root: GraphQLObject? = nil) {
        self.plan = plan
        self.root = root ?? (plan.operation.kind == .mutation ? .mutation : .query)
    }

    /// The approximate memory of the plan and the pending commands in bytes.
    var requestBytes: Int { plan.heldBytes + missing.count * 512 }

    /// Stores the broker's reply to the pending command for `path`.
    mutating func addReply(_ path: [GraphQLError.PathPart], _ reply: Reply) {
        replies[path] = reply
        heldBytes += max(reply.resultBytes, Self.minimumReplyBytes)
    }

    /// Executes as much of the request as the broker's replies so far allow.
    mutating func advance() -> Outcome {
        (errors, missing, missingPaths, bytes, visits, excess) = ([], [], [], 0, 0, nil)
        var data = Node.null
        do throws(NullPropagation) {
            data = try select([plan.selections], from: root, GraphQLSchema.root(of: plan.operation.kind), at: [])
        } catch {
            data = .null
        }
        guard missing.isEmpty else { return .needs(missing) }
        if let excess { (data, errors, bytes) = (.null, [excess], 0) }
        var writer = JSONWriter(reservingCapacity: bytes + 64)
        writer.beginObject()
        writer.key("data")
        data.write(to: &writer)
        if !errors.isEmpty {
            writer.key("errors")
            GraphQLError.write(errors, to: &writer)
        }
        writer.endObject()
        return .done(writer.bytes)
    }

    /// A part of the response.
    private indirect enum Node {
        case null
        /// A placeholder for a value that awaits the broker's reply. The response is built again once the replies have
        /// arrived.
        case pending
        case json([UInt8])
        case list([Node])
        case object([(key: String, value: Node)])

        func write(to writer: inout JSONWriter) {
            switch self {
            case .null, .pending: writer.null()
            case .json(let text): writer.raw(text)
            case .list(let items):
                writer.beginArray()
                for item in items { item.write(to: &writer) }
                writer.endArray()
            case .object(let members):
                writer.beginObject()
                for (key, value) in members {
                    writer.key(key)
                    value.write(to: &writer)
                }
                writer.endObject()
            }
        }
    }

    /// Thrown when a non-nullable field is null. The field's parent then becomes null (§6.4.4).
    private struct NullPropagation: Error {}

    private mutating func select(
        _ sets: [[GraphQLDocument.Selection]], from object: GraphQLObject, _ typeName: String,
        at path: [GraphQLError.PathPart]
    ) throws(NullPropagation) -> Node {
        guard let type = RoostSchema.schema[typeName] else { preconditionFailure("unknown object type") }
        var members: [(key: String, value: Node)] = []
        var propagatesNull = false
        let groups = plan.collection.groups(of: sets, on: typeName, visits: &visits)
        checkVisits()
        for group in groups where excess == nil {
            addBytes(group.key.utf8.count + 4)
            guard let field = RoostSchema.field(group.first.name, of: type) else { continue }
            visits += object.inputBytes(of: field.name) / GraphQLLimits.inputBytesPerVisit
            checkVisits()
            // Do not stop at an error, because all fields of a mutation must be executed.
            do throws(NullPropagation) {
                members.append((group.key, try value(of: group, field, from: object, typeName, at: path)))
            } catch {
                propagatesNull = true
            }
        }
        if propagatesNull { throw NullPropagation() }
        return .object(members)
    }

    private mutating func checkVisits() {
        if visits > plan.limits.visits {
            excess = GraphQLError(
                "the response needs more than \(plan.limits.visits) fields (large headers count as several); "
                    + "request fewer fields or shorter lists",
                code: "RESULT_TOO_LARGE")
        }
    }

    private mutating func addBytes(_ count: Int) {
        bytes += count
        if bytes > plan.limits.resultBytes {
            excess = GraphQLError(
                "the response would be larger than \(plan.limits.resultBytes) bytes; request less data",
                code: "RESULT_TOO_LARGE")
        }
    }

    private mutating func value(
        of group: GraphQLFieldCollection.Group, _ field: GraphQLType.Field, from object: GraphQLObject,
        _ typeName: String, at path: [GraphQLError.PathPart]
    ) throws(NullPropagation) -> Node {
        let fieldPath = path + [.key(group.key)]
        if field.name == "__typename" {
            addBytes(typeName.utf8.count + 2)
            return .json(Array("\"\(typeName)\"".utf8))
        }
        let location = group.first.location
        do {
            // The arguments of a subscription's root field were read when the subscription started. Do not read them
            // again for every event.
            let definitions = plan.operation.kind == .subscription && path.isEmpty ? [] : field.arguments
            let arguments = try GraphQLCoercion(schema: RoostSchema.schema).arguments(
                definitions, given: group.first.arguments, variables: plan.collection.variables, at: location)
            let resolved = try resolve(field.name, arguments, of: object, at: path, fieldPath)
            return try complete(resolved, field.type, group, at: fieldPath)
        } catch let error as GraphQLError {
            var error = error
            if error.path.isEmpty { error.path = fieldPath }
            if error.locations.isEmpty { error.locations = [location] }
            if errors.count < Self.errorLimit { errors.append(error) }
            if field.type.isNonNull { throw NullPropagation() }
            return .null
        } catch {
            if field.type.isNonNull { throw NullPropagation() }
            return .null
        }
    }

    /// Returns a field's value, or `nil` if the broker has not replied yet.
    private mutating func resolve(
        _ field: String, _ arguments: GraphQLCoercion.Values, of object: GraphQLObject,
        at path: [GraphQLError.PathPart], _ fieldPath: [GraphQLError.PathPart]
    ) throws(GraphQLError) -> GraphQLResolved? {
        switch try object.resolve(field, GraphQLArguments(values: arguments)) {
        case .value(let value): return value
        case .ask(let command, let isOfObject):
            // `path` itself may already hold the reply that produced the object. No field has an empty key.
            let key: [GraphQLError.PathPart] = isOfObject ? path + [GraphQLError.PathPart.key("")] : fieldPath
            guard let reply = replies[key] else {
                if missingPaths.insert(key).inserted { missing.append(PendingCommand(path: key, command: command)) }
                return nil
            }
            guard reply.answers(command) else { throw GraphQLError(Self.unexpectedReply, at: nil, path: []) }
            return try GraphQLResolved(reply, field: field)
        }
    }

    private mutating func complete(
        _ value: GraphQLResolved?, _ type: GraphQLTypeReference, _ group: GraphQLFieldCollection.Group,
        at path: [GraphQLError.PathPart]
    ) throws -> Node {
        guard let value else { return .pending }
        switch (type, value) {
        case (.nonNull(let inner), _):
            let node = try complete(value, inner, group, at: path)
            if case .null = node, excess == nil {
                throw GraphQLError("Cannot return null for non-nullable field.", code: "INTERNAL_ERROR")
            }
            return node
        case (_, .null): return .null
        case (.list(let item), .list(let values)):
            var items: [Node] = []
            var propagatesNull = false
            // Do not stop at an error. The remaining elements may need broker commands, and one pass should collect
            // them all.
            for (index, each) in values.enumerated() {
                do {
                    items.append(try complete(each, item, group, at: path + [.index(index)]))
                } catch is NullPropagation {
                    if item.isNonNull { propagatesNull = true } else { items.append(.null) }
                }
            }
            if propagatesNull { throw NullPropagation() }
            return .list(items)
        case (.named, .json(let text)):
            addBytes(text.count)
            return .json(text)
        case (.named(let name), .object(let object)):
            guard excess == nil else { return .null }
            return try select(group.selections, from: object, name, at: path)
        case (.list, _), (.named, .list):
            preconditionFailure("\(group.first.name) has a value that does not match its type")
        }
    }
}
