import Model

/// Which records a shard must deliver before it runs a command. Only the records count that the node had when the
/// command arrived. Otherwise a steady flow of new records could keep the command waiting forever.
///
/// A command also waits for every change to the topics that it names (``Command/namedTopics``), even for a later one.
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

    /// The topics that the command names without a wildcard, and whose permissions decide whether it may run.
    var namedTopics: [TopicName] {
        switch self {
        case .publish, .consumer(.open): message.map { [$0.topic] } ?? []
        case .subscribe(let subscribe): subscribe.filters.compactMap(\.exact)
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

    /// The message that the command publishes, or stores as a consumer's will.
    var message: Publish? {
        switch self {
        case .publish(let publish): publish
        case .consumer(.open(let options)): options.will?.message
        default: nil
        }
    }
}

extension Request {
    /// Whether the request may run before the records that its session has written are delivered.
    var mayOvertakeOwnWrites: Bool {
        switch command {
        case .ping: !reference.wantsReply
        case .acknowledge, .consumer(.acknowledge), .consumer(.confirmReceipt): true
        default: false
        }
    }
}
