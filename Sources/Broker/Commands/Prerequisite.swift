import Model

/// Which log records a shard must process before it runs a command. Records that arrive after the command are ignored,
/// because a steady flow of them could keep it waiting forever.
///
/// In addition, a command always waits for pending changes to its own topics (``Command/namedTopics``), no matter when
/// those changes arrived.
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
    /// Whether the request may run while the same session's earlier writes are still waiting to be delivered.
    var mayOvertakeOwnWrites: Bool {
        switch command {
        case .ping: !reference.wantsReply
        case .acknowledge, .consumer(.acknowledge), .consumer(.confirmReceipt): true
        default: false
        }
    }
}
