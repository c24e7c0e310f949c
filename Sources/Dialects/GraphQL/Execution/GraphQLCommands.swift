import Broker
import JSON
import Model

/// Converts the root fields of a GraphQL operation into commands for the broker.
enum GraphQLCommands {
    static func query(_ field: String, _ arguments: GraphQLArguments) throws(GraphQLError) -> Command {
        switch field {
        case "topics":
            var list = Command.ListTopics(limit: arguments.integer("limit") ?? 100)
            if arguments.string("filter") != nil { list.filter = try arguments.filter("filter") }
            if arguments.string("after") != nil { list.after = try arguments.topic("after") }
            return .listTopics(list)
        case "topic": return .describeTopic(try arguments.topic("name"))
        case "history":
            let topic = try arguments.topic("topic")
            let start: ReadStart?
            switch try arguments.since() {
            case nil: start = nil
            case .start(let given): start = given
            case .cursors(let cursors): start = .cursor(cursors[topic] ?? Cursor())
            case .recent(let cursors, let time): start = cursors[topic].map(ReadStart.cursor) ?? .time(time)
            }
            return .history(
                Command.History(
                    topic: topic, since: start, until: arguments.time("until"),
                    limit: arguments.integer("last") ?? 100))
        case "cluster": return .cluster
        case "metrics": return .figures
        default: preconditionFailure("no command for the query \"\(field)\"")
        }
    }

    static func mutation(_ field: String, _ arguments: GraphQLArguments) throws(GraphQLError) -> Command {
        switch field {
        case "publish": return .publish(try publish(arguments))
        case "createTopic": return .createTopic(try create(arguments))
        case "destroyTopic": return .destroyTopic(try arguments.topic("name"))
        default: preconditionFailure("no command for the mutation \"\(field)\"")
        }
    }

    /// Returns the command that starts a subscription.
    static func subscription(_ field: String, _ arguments: GraphQLArguments) throws(GraphQLError) -> Command {
        switch field {
        case "messages":
            return .subscribe(
                Command.Subscribe(
                    filters: [try arguments.filter("topic")], conditions: try conditions(arguments.object("where")),
                    since: try arguments.since()))
        case "presence":
            // `.anyEvent([])` matches no message, so the client receives only presence updates.
            return .subscribe(
                Command.Subscribe(
                    filters: [TopicFilter(try arguments.topic("topic"))], conditions: [.anyEvent([])],
                    presence: .observer))
        case "metricUpdated": return .followFigures
        default:
            // The client subscribed to `__typename`. Every type has this field, but it produces no events (§5.2.3.1).
            throw GraphQLError(
                "cannot subscribe to \"\(field)\"; use messages, presence or metricUpdated",
                code: "GRAPHQL_VALIDATION_FAILED")
        }
    }

    private static func publish(_ arguments: GraphQLArguments) throws(GraphQLError) -> Command.Publish {
        var publish = Command.Publish(
            topic: try arguments.topic("topic"), payload: arguments.json("message") ?? [],
            event: arguments.string("event") ?? "new-message", key: arguments.string("key"),
            messageID: arguments.string("messageId"))
        // A GraphQL literal can contain variables. The literal and each variable have passed the depth limit
        // separately, but the payload that combines them may still be nested too deeply.
        do throws(JSONError) { _ = try JSONView(parsing: publish.payload) } catch {
            if case .tooDeep(_, let limit) = error {
                throw GraphQLError("\"message\" may be nested at most \(limit) levels deep")
            }
        }
        if let level = arguments.string("ack").flatMap({ Acknowledgement(rawValue: $0.lowercased()) }) {
            publish.acknowledgement = level
        }
        if let milliseconds = arguments.unsigned("ttl") {
            guard (1...longestLife).contains(milliseconds) else {
                throw GraphQLError("\"ttl\" must be 1 to \(longestLife) milliseconds")
            }
            publish.timeToLive = .milliseconds(Int64(milliseconds))
        }
        return publish
    }

    private static func create(_ arguments: GraphQLArguments) throws(GraphQLError) -> Command.CreateTopic {
        var create = Command.CreateTopic(name: try arguments.topic("name"), owner: arguments.string("owner"))
        create.kind = arguments.string("kind") == "TABLE" ? .table : .stream
        create.durability = arguments.string("durability") == "MEMORY" ? .memory : .disk
        if let retention = arguments.object("retention") {
            func limit(_ name: String) throws(GraphQLError) -> UInt64? {
                guard let limit = retention.unsigned(name) else { return nil }
                guard limit <= largestRetention else {
                    throw GraphQLError("\"\(name)\" of \"retention\" must be 1 to \(largestRetention)")
                }
                return limit
            }
            create.retention = Retention(
                messages: try limit("messages"), bytes: try limit("bytes"), seconds: try limit("seconds"))
        }
        if let bits = arguments.integer("permission") {
            guard let mask = UInt32(exactly: bits).flatMap(PermissionMask.init(rawValue:)) else {
                throw GraphQLError("\"permission\" must be a bit mask, 0 to \(PermissionMask.allBits)")
            }
            create.permission = mask
        }
        return create
    }

    private static func conditions(_ filter: GraphQLArguments?) throws(GraphQLError) -> [Command.Condition] {
        guard let filter else { return [] }
        var conditions: [Command.Condition] = []
        if let event = filter.string("event") { conditions.append(.event(event)) }
        guard let text = filter.json("fields"), text != Array("null".utf8) else { return conditions }
        do {
            let members = try JSONView(parsing: text).uniqueMembers()
            guard members.count <= conditionLimit else {
                throw GraphQLError("\"fields\" may have at most \(conditionLimit) entries")
            }
            return conditions + members.map { .field($0.key, equals: Array($0.value.bytes)) }
        } catch let error as GraphQLError {
            throw error
        } catch {
            throw GraphQLError("\"fields\" must be an object like {colour: \"red\"}: \(error)")
        }
    }

    /// The maximum number of conditions in a filter's `fields` object.
    private static let conditionLimit = 64
    /// The largest value allowed for a retention limit: 2⁵³.
    private static let largestRetention: UInt64 = 1 << 53
    /// The longest time to live in milliseconds: 100 years.
    private static let longestLife: UInt64 = 3_155_760_000_000
}

extension GraphQLResolved {
    /// Converts the broker's reply to the value of a field. Throws if the broker refused the command.
    init(_ reply: Reply, field: String) throws(GraphQLError) {
        switch reply {
        case .topics(let topics, _): self = .list(topics.map { .object(.topic($0)) })
        case .topic(let description):
            // `field` decides how much of the description is returned. The field `topic` returns all of it. A field
            // such as `subscribers` returns just one property.
            let object = GraphQLObject.topicDescription(description)
            guard case .value(let value) = try object.detail(field) else {
                preconditionFailure("the topic description lacks a field")
            }
            self = value
        case .history(_, let page): self = .object(.history(page))
        case .cluster(let view): self = .object(.cluster(view))
        case .figures(let report): self = .object(.metrics(report.figures))
        case .published(_, let receipt, let level): self = .object(.receipt(receipt, level))
        case .topicCreated(let definition), .topicChanged(let definition): self = .object(.topic(definition))
        case .topicDestroyed(let name): self = .text(name.text)
        case .refused(let refusal): throw GraphQLError(refusal, at: nil, path: [])
        case .subscribed, .unsubscribed, .permission, .row, .rows, .queriesCancelled, .presence, .presenceSet,
            .typingNoted, .requested, .acknowledged, .consumer, .retained, .authenticated, .followingFigures, .traced,
            .pong, .numbered, .instructed, .census:
            throw GraphQLError(GraphQLExecution.unexpectedReply, at: nil, path: [])
        }
    }
}

extension GraphQLObject {
    /// Returns one property of a topic's description. If `field` is `topic`, returns the whole description.
    fileprivate func detail(_ field: String) throws(GraphQLError) -> GraphQLSource {
        if field == "topic" { return .value(.object(self)) }
        return try resolve(field, GraphQLArguments(values: [:]))
    }
}
