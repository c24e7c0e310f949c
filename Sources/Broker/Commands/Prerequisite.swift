import Model

/// Which log records a shard must process before it runs a command. The command waits only for records that arrived
/// before it, so that a steady flow of new records cannot delay it forever.
///
/// There is one exception. A command always waits for pending changes to the topics that it names
/// (``Command/namedTopics``), even if those changes arrived later.
enum Prerequisite {
    case nothing
    /// All records that create, change or delete a topic.
    case topicChanges
    case allRecords
}

extension Command {
    var prerequisite: Prerequisite {
        switch self {
        case .subscribe, .consumer(.subscribe), .numberedHistory, .row, .retained: .allRecords
        case .publish, .history, .describeTopic, .topicPermission, .presence, .setPresence, .typing, .request: .nothing
        case .ping, .close, .refuse, .authenticate, .assume, .unsubscribe, .cancelQuery: .nothing
        case .acknowledge, .consumer(.acknowledge), .consumer(.confirmReceipt), .consumer(.close): .nothing
        case .createTopic, .changeTopic, .destroyTopic, .listTopics, .query, .watchOccupancy, .reply, .consumer,
            .instruct, .census, .cluster, .figures, .followFigures, .trace:
            .topicChanges
        }
    }

    /// The topics whose permissions decide whether the command may run. Wildcard filters are not included.
    var namedTopics: [TopicName] {
        switch self {
        case .publish, .consumer(.open): message.map { [$0.topic, $0.twin].compactMap(\.self) } ?? []
        case .subscribe(let subscribe):
            subscribe.filters.compactMap(\.exact) + (subscribe.channel.twin.map { [$0] } ?? [])
        case .consumer(.subscribe(let subscriptions)): subscriptions.compactMap(\.id.filter.exact)
        case .createTopic(let create): [create.name]
        case .history(let history): [history.topic]
        case .numberedHistory(let history): [history.topic]
        case .request(let ask): [ask.topic]
        case .destroyTopic(let name), .changeTopic(let name, _, _), .describeTopic(let name),
            .topicPermission(let name), .row(let name, _), .presence(let name), .setPresence(let name, _),
            .typing(let name, _, _):
            [name]
        default: []
        }
    }

    /// The topic whose readers or responders get the command's content; nil if the command has no content.
    var destination: TopicName? {
        switch self {
        case .request(let ask): ask.topic
        case .setPresence(let name, _), .typing(let name, _, _): name
        default: message?.topic
        }
    }

    /// The message that the command publishes. If the command opens a consumer, this is the consumer's *will*: the
    /// message to publish if the client disconnects unexpectedly.
    var message: Publish? {
        switch self {
        case .publish(let publish): publish
        case .consumer(.open(let options)): options.will?.message
        default: nil
        }
    }
}

extension Request {
    /// Whether the request may run at once, without waiting for the session's earlier writes to be delivered.
    var mayOvertakeOwnWrites: Bool {
        switch command {
        case .ping: !reference.wantsReply
        case .acknowledge, .consumer(.acknowledge), .consumer(.confirmReceipt): true
        default: false
        }
    }
}
