import Model

/// A subscription that is being set up. A subscribe command creates one task for each of its filters.
package struct SubscribeTask: GroupJoining {
    package typealias ID = UInt64

    /// The ``commandNumber`` that all parts of a subscription share (``Command/Subscribe/isPart``).
    static var partsCommandNumber: UInt64 { .max }

    let connection: ConnectionID
    let reference: RequestReference
    /// A number that the tasks of one command share; 0 if the command has only one filter, or wants only new messages.
    let commandNumber: UInt64
    let filter: TopicFilter
    var selector: Selector
    let since: Command.Since?
    /// A session may hold only a limited number of cursor entries. This is how many of them `since` uses during setup.
    /// Once the subscription is live, its feeds and its pending cursors count instead.
    let entryCount: Int
    let snapshot: Bool?
    let presence: Command.PresenceOptions
    let responds: Bool
    let group: Command.GroupOptions?
    let holdsInterest: Bool
    let channel: ChannelOptions
    /// The value of ``Topics/insertionCount`` when the request arrived. Identifies the topics that were added since.
    let topicInsertionCount: UInt32
    /// Whether the queue group's record is stored on a majority of the replicas.
    var isGroupRecorded = false
    /// The topic's generation when this task started to join a queue group with acknowledgements; nil for other
    /// subscriptions. Used to detect that the topic was deleted and created again in the meantime.
    var groupGeneration: UInt32?
    /// Whether all nodes have been told that this connection is a responder or group member. Also true if the nodes do
    /// not need to be told.
    var isAnnounced: Bool
    /// Set while the subscription waits for a confirmation, and identifies that confirmation. For example, the other
    /// nodes may have to confirm that they will forward the topic's messages.
    var interest: InterestID?
    /// The topics whose start position is still being looked up, with their generations.
    var unresolved: [TopicName: UInt32] = [:]
    /// The amount that this task has added to ``Session/pendingStarts``. The same amount is subtracted when the task
    /// ends.
    var startCount = 0
    /// Whether the search for topics that match the wildcard is still running.
    var isFindingStarts = false
    /// The start positions that were found.
    var resolved: [TopicName: (generation: UInt32, page: TopicPage)] = [:]

    /// See ``Command/Subscribe/isPart``.
    var isPart: Bool { commandNumber == Self.partsCommandNumber }

    /// Whether the subscription can start before its topic exists. This is never the case for responders and group
    /// members.
    var waitsForTopic: Bool { channel.waitsForTopic && !responds && !joinsGroup }

    /// Whether the subscription needs neither a start position from the log nor a confirmation from other nodes.
    var needsNoSetup: Bool { since == nil && snapshot != true && interest == nil && !responds && !joinsGroup }

    /// A new subscription asks the log where to start in each topic. Returns the log's answer for this topic; nil if
    /// the topic was created, or became readable, after the subscription asked.
    func resolvedPage(of topic: TopicDefinition) -> TopicPage? {
        guard let found = resolved[topic.name], found.generation == topic.generation else { return nil }
        return found.page
    }

    /// Whether the start position in a topic is known. A time or a number of messages needs a lookup in the log.
    func knowsStart(in topic: TopicDefinition) -> Bool {
        switch start(of: topic) {
        case .cursor, .beginning: true
        case .last, .time, nil: resolvedPage(of: topic) != nil
        }
    }

    /// Whether the subscription starts with the current rows of a table.
    func isSnapshot(_ topic: TopicDefinition) -> Bool {
        topic.kind == .table && since == nil && snapshot == true
    }

    /// Where the subscription starts in a topic; nil to receive only new messages.
    func start(of topic: TopicDefinition) -> ReadStart? {
        isSnapshot(topic) ? .beginning : start(of: topic.name)
    }

    /// Returns the position from which the client wants to read a topic.
    ///
    /// The client may have sent cursors for other topics only. With `.cursors`, reading then starts at the oldest
    /// message. With `.recent`, it starts at the timestamp given in the request.
    func start(of topic: TopicName) -> ReadStart? {
        switch since {
        case nil: nil
        case .start(let start): start
        case .cursors(let cursors): .cursor(cursors[topic] ?? Cursor())
        case .recent(let cursors, let time): cursors[topic].map(ReadStart.cursor) ?? .time(time)
        }
    }
}

/// A request to subscribe, which may name a queue group.
protocol GroupJoining {
    var group: Command.GroupOptions? { get }
}

extension Command.Subscribe: GroupJoining {}

extension GroupJoining {
    /// Whether the subscriber joins a queue group. Use this property instead of `group != nil`, which copies the
    /// options.
    @inline(__always)
    var joinsGroup: Bool { if case .some = group { true } else { false } }
}
