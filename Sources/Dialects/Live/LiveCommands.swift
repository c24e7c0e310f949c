import Broker
import JSON
import Model

/// Parses messages into commands. Accepts every method and attribute name that existing clients use.
package enum LiveCommands {
    /// Converts a client's message to commands. A message that names several topics may produce one command per topic.
    static func commands(in message: LiveMessage) throws(Refusal) -> [Command] {
        let attributes = LiveAttributes(view: message.attributes)
        if message.isPublish { return try publish(attributes, hasID: message.id != nil) }
        switch message.method {
        case "subscribe": return [try subscribe(attributes)]
        case "unsubscribe": return [.unsubscribe(try attributes.filters())]
        case "create-topic", "create-topicName": return [try create(attributes)]
        case "destroy-topic", "destroy-topicName": return try attributes.topics().map { .destroyTopic($0) }
        case "list-topic", "list-topicName": return [try list(attributes)]
        case "get-topic", "get-topicName": return try attributes.topics().map { .describeTopic($0) }
        case "set-topic-permission":
            guard let mask = try permission(attributes) else {
                throw .invalidMessage("\"permission\" is missing; it must be \(maskWords)")
            }
            return try attributes.topics().map { .changeTopic($0, retention: nil, permission: mask) }
        case "set-topic":
            try PermissionSpelling.check(attributes.view)
            let (retention, mask) = (try retention(attributes), try permission(attributes))
            guard retention != nil || mask != nil else {
                throw .invalidMessage("nothing to change: set \"retention\" or \"permission\"")
            }
            return try attributes.topics().map { .changeTopic($0, retention: retention, permission: mask) }
        case "get-topic-permission": return try attributes.topics().map { .topicPermission($0) }
        case "history": return try history(attributes)
        case "get-row":
            guard let key = try attributes.string("key") else {
                throw .invalidMessage("\"key\" is missing; it must be a row's key")
            }
            return try attributes.topics().map { .row($0, key: key) }
        case "list-rows":
            return try history(attributes).map { command in
                if case .history(let history) = command { .history(history.forRows) } else { command }
            }
        case "auth":
            guard let token = try attributes.string("token") else {
                throw .invalidMessage("\"token\" is missing; it must be a JWT")
            }
            return [.authenticate(token: token)]
        case "cluster": return [.cluster]
        case "metrics": return [try attributes.bool("follow") ? .followFigures : .figures]
        case "ping": return [.ping]
        case "presence": return try attributes.topics().map { .presence($0) }
        case "set-presence":
            let state = try attributes.value("state").map { Array($0.bytes) } ?? []
            return try attributes.topics().map { .setPresence($0, state: state) }
        case "typing":
            let isTyping = try attributes.value("typing") == nil ? true : try attributes.bool("typing")
            return try attributes.topics().map { .typing($0, isTyping: isTyping, state: []) }
        case "request": return try LiveRequests.requests(attributes)
        case "reply": return [try LiveRequests.reply(attributes)]
        case "open-consumer": return [.consumer(try LiveConsumers.open(attributes))]
        case "close-consumer": return [.consumer(try LiveConsumers.close(attributes))]
        case "consume": return [.consumer(try LiveConsumers.subscribe(attributes))]
        case "stop-consuming": return [.consumer(.unsubscribe([try LiveConsumers.subscription(attributes)]))]
        case "confirm": return [.consumer(.confirmReceipt(try LiveConsumers.number(attributes)))]
        case "ack" where try attributes.value("delivery") != nil:
            return [.consumer(.acknowledge(try LiveConsumers.number(attributes)))]
        case "ack": return [try LiveGroups.acknowledgement(attributes)]
        default:
            // The method name can be very long, so quote only its start in the error.
            throw .invalidMessage("unknown method \"\(message.method.excerpt())\"; \(LiveMessage.methodsKnown)")
        }
    }

    private static let subscribeKeys: [StaticString] = [
        "topicName", "topic", "name", "filters", "since", "presence", "respond", "snapshot", "group", "ack",
        "ackTimeout",
    ]

    private static func subscribe(_ attributes: LiveAttributes) throws(Refusal) -> Command {
        let fields = try attributes.view.requestFields(subscribeKeys)
        var subscribe = Command.Subscribe(filters: try attributes.filters(fields[0], fields[1], fields[2]))
        if fields.hasValue(from: 3) { try applyOptions(fields, of: attributes, to: &subscribe) }
        return .subscribe(subscribe)
    }

    private static func applyOptions(
        _ fields: JSONFields, of attributes: LiveAttributes, to subscribe: inout Command.Subscribe
    ) throws(Refusal) {
        subscribe.conditions = try conditions(fields[3], of: attributes)
        if let since = fields[4], !since.isNull { subscribe.since = try LiveCursors.since(since) }
        if try attributes.bool(fields[5], named: "presence") == true { subscribe.presence = .member }
        subscribe.responds = try attributes.bool(fields[6], named: "respond") ?? false
        subscribe.snapshot = try attributes.bool(fields[7], named: "snapshot")
        subscribe.group = try LiveGroups.membership(
            group: fields[8], ack: fields[9], ackTimeout: fields[10], of: attributes)
    }

    /// Parses the value of the attribute `filters`.
    static func conditions(_ filters: JSONView?, of attributes: LiveAttributes) throws(Refusal) -> [Command.Condition] {
        guard let filters, !filters.isNull else { return [] }
        guard filters.kind == .object else {
            throw attributes.wrong(
                "filters", filters, "an object like {\"EventType\": \"update\", \"colour\": \"red\"}")
        }
        let members: [(key: String, value: JSONView)]
        do throws(JSONError) { members = try filters.uniqueMembers() } catch {
            throw .invalidMessage(error.description)
        }
        guard members.count <= conditionLimit else {
            throw .invalidMessage("\"filters\" has \(members.count) entries; it may have at most \(conditionLimit)")
        }
        var conditions: [Command.Condition] = []
        for (key, value) in members {
            if key != "EventType" {
                conditions.append(.field(key, equals: Array(value.bytes)))
            } else if let event = value.string {
                conditions.append(.event(event))
            } else {
                throw attributes.wrong("EventType", value, "a string")
            }
        }
        return conditions
    }

    /// Publishes are by far the most frequent commands, so all their attributes are looked up in one pass.
    static let publishKeys: [StaticString] = [
        "topicName", "topic", "name", "message", "event", "key", "messageId", "ack", "ttl", "readers", "source",
        "encoding", "headers", "except",
    ]

    static func publish(_ attributes: LiveAttributes, hasID: Bool) throws(Refusal) -> [Command] {
        let fields = try attributes.view.requestFields(publishKeys)
        let topics = try attributes.topics(fields[0], fields[1], fields[2])
        var publish = try publish(fields, of: attributes, to: topics[0], hasID: hasID)
        return topics.map { topic in
            publish.topic = topic
            return .publish(publish)
        }
    }

    /// - Parameter fields: the request's value for each key in ``publishKeys``. The topic comes from the parameter
    ///   `topic`, not from these values.
    static func publish(
        _ fields: JSONFields, of attributes: LiveAttributes, to topic: TopicName, hasID: Bool
    ) throws(Refusal) -> Command.Publish {
        guard let message = fields[3] else {
            throw .invalidMessage("\"message\" is missing; it may be any JSON value")
        }
        let level: Acknowledgement = hasID ? .accepted : .none
        let unknownAttribute = fields.otherKey
        guard fields.hasValue(from: 4) || unknownAttribute != nil else {
            return Command.Publish(topic: topic, payload: message.copiedBytes, acknowledgement: level)
        }
        var publish = Command.Publish(
            topic: topic, payload: message.copiedBytes,
            event: try attributes.string(fields[4], named: "event") ?? "new-message",
            key: try attributes.string(fields[5], named: "key"),
            messageID: try attributes.string(fields[6], named: "messageId"), acknowledgement: level)
        if let ack = try attributes.string(fields[7], named: "ack") {
            guard let level = Acknowledgement(rawValue: ack) else {
                throw .invalidMessage(
                    "\"ack\" is \"\(ack.excerpt(40))\"; it must be none, accepted, stored or replicated")
            }
            publish.acknowledgement = level
        }
        if let unknownAttribute { publish.unknownAttribute = unknownAttribute }
        if fields.hasValue(from: 8) { try applyRareFields(fields, of: attributes, message, to: &publish) }
        return publish
    }

    /// Parses the rarely used attributes, such as `ttl` and `headers`, and stores them in `publish`. ``publishKeys``
    /// lists all attributes.
    private static func applyRareFields(
        _ fields: JSONFields, of attributes: LiveAttributes, _ message: JSONView, to publish: inout Command.Publish
    ) throws(Refusal) {
        publish.timeToLive = try attributes.integer(fields[8], named: "ttl", in: 1...millisecondLimit)
            .map { .milliseconds($0) }
        try publish.setContent(message, encoding: fields[11], headers: fields[12])
        publish.excludedSession = try attributes.string(fields[13], named: "except")
        publish.readers = try RowDraft.Readers(fields[9])
        if let source = try attributes.string(fields[10], named: "source") {
            guard source == "database" else {
                throw .invalidMessage("\"source\" must be \"database\" or omitted")
            }
            publish.isFromDatabase = true
        }
    }

    private static func create(_ attributes: LiveAttributes) throws(Refusal) -> Command {
        let texts = try attributes.topicTexts()
        // A request that names several topics must fail. Joining the names with commas ensures this, because a comma is
        // invalid in a topic name.
        var create = Command.CreateTopic(name: try LiveAttributes.topic(texts.joined(separator: ",")))
        switch try attributes.string("kind") {
        case nil, "stream": create.kind = .stream
        case "table": create.kind = .table
        case let kind?: throw .invalidMessage("\"kind\" is \"\(kind.excerpt(40))\"; it must be stream or table")
        }
        switch try attributes.string("durability") {
        case nil, "disk": create.durability = .disk
        case "memory": create.durability = .memory
        case let other?: throw .invalidMessage("\"durability\" is \"\(other.excerpt(40))\"; it must be disk or memory")
        }
        create.retention = try retention(attributes) ?? .unlimited
        create.permission = try permission(attributes)
        create.owner = try attributes.string("owner")
        try PermissionSpelling.check(attributes.view)
        return .createTopic(create)
    }

    private static func list(_ attributes: LiveAttributes) throws(Refusal) -> Command {
        var list = Command.ListTopics()
        if let filter = try attributes.string("filter") { list.filter = try LiveAttributes.filter(filter) }
        if let after = try attributes.string("after") { list.after = try LiveAttributes.topic(after) }
        if let limit = try attributes.integer("limit", in: 1...10_000) { list.limit = Int(limit) }
        return .listTopics(list)
    }

    private static func history(_ attributes: LiveAttributes) throws(Refusal) -> [Command] {
        let since = try LiveCursors.since(attributes)
        let until = try attributes.time("until")
        let before = try attributes.string("before").map { (id) throws(Refusal) in try messagePosition(id) }
        let limit = try attributes.integer("limit", in: 1...1_000).map(Int.init) ?? 100
        return try attributes.topics().map { topic in
            let start: ReadStart?
            switch since {
            case nil: start = nil
            case .start(let given): start = given
            case .cursors(let cursors): start = .cursor(cursors[topic] ?? Cursor())
            case .recent(let cursors, let time): start = cursors[topic].map(ReadStart.cursor) ?? .time(time)
            }
            var history = Command.History(topic: topic, since: start, until: until, limit: limit)
            history.before = before
            return .history(history)
        }
    }

    /// Parses the message id in the attribute `before`. Returns the message's timestamp and the process that wrote it.
    package static func messagePosition(_ id: String) throws(Refusal) -> Stamp {
        guard let position = MessageIdentifier.stamp(id) else {
            throw .invalidMessage(
                "\"before\" is \"\(id.excerpt(40))\"; it must be the \"id\" of a message, such as the first on a page")
        }
        return position
    }

    private static func retention(_ attributes: LiveAttributes) throws(Refusal) -> Retention? {
        guard let value = try attributes.value("retention") else { return nil }
        guard value.kind == .object else {
            throw attributes.wrong("retention", value, "an object with \"messages\", \"bytes\" and \"seconds\"")
        }
        let limits = LiveAttributes(view: value)
        func limit(_ name: StaticString) throws(Refusal) -> UInt64? {
            try limits.integer(name, in: 1...Int64(1) << 53).map(UInt64.init)
        }
        return Retention(messages: try limit("messages"), bytes: try limit("bytes"), seconds: try limit("seconds"))
    }

    private static func permission(_ attributes: LiveAttributes) throws(Refusal) -> PermissionMask? {
        guard let value = try attributes.value("permission") else { return nil }
        guard let bits = value.unsigned.flatMap(UInt32.init(exactly:)), let mask = PermissionMask(rawValue: bits) else {
            throw attributes.wrong("permission", value, maskWords)
        }
        return mask
    }

    private static let maskWords =
        "a bit mask, 0 to \(PermissionMask.allBits): guest 0-6, owner 7-13, group 14-20 "
        + "over Peek, Read, Create, Update, Delete, Execute, Refer"
    /// The maximum number of entries in `filters`.
    private static let conditionLimit = 64
    /// The longest time to live: 100 years.
    static let millisecondLimit: Int64 = 3_155_760_000_000
}
