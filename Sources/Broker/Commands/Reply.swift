import Model

/// The answer to one request. Large and rare cases are `indirect`, so that the frequent replies stay small.
package enum Reply: Sendable {
    /// Confirms that one filter of a subscription is now active. If the filter is an exact topic name, `cursors` has
    /// one entry. If it is a wildcard, `cursors` has one entry for each matching topic.
    case subscribed(TopicFilter, cursors: [(topic: TopicName, cursor: Cursor)], recovered: Bool, missed: UInt64)
    case unsubscribed(TopicFilter)
    case published(TopicName, Receipt, Acknowledgement)
    indirect case topicCreated(TopicDefinition)
    indirect case topicChanged(TopicDefinition)
    case topicDestroyed(TopicName)
    /// A list of topics. `more` is true if the list was cut off at the limit.
    case topics([TopicDefinition], more: Bool)
    indirect case topic(TopicDescription)
    case permission(TopicDefinition)
    indirect case history(TopicName, TopicPage)
    indirect case numbered(NumberedPage)
    /// The ``UserInstruction`` was sent. If it may revoke access, all living nodes have received it.
    case instructed
    case census([NodeCensus])
    /// The newest version of a row.
    case row(TopicName, Sequenced)
    indirect case retained(RetainedPage)
    /// One chunk of a query's result. In the last chunk, `end` is set.
    indirect case rows(QueryChunk)
    /// How many queries were cancelled.
    case queriesCancelled(Int)
    indirect case presence(TopicName, PresenceList)
    case presenceSet(TopicName)
    case typingNoted(TopicName)
    /// The progress of a request that was sent to a responder.
    indirect case requested(RequestProgress)
    /// Confirms a group member's acknowledgement. The value is the `ackId`.
    case acknowledged(UInt64)
    indirect case consumer(ConsumerReply)
    indirect case authenticated(Principal)
    indirect case cluster(ClusterSummary)
    indirect case figures(StatusReport)
    /// Confirms that the node will send its metrics as notices from now on.
    case followingFigures
    /// A batch of trace events. The node also sends an empty batch periodically, in order to detect that the client is
    /// gone.
    case traced([TraceEvent], isLast: Bool)
    case pong
    case refused(Refusal)

    /// Whether this is the last reply to its request.
    package var isLast: Bool {
        switch self {
        case .rows(let chunk): chunk.end != nil
        case .requested(.part): false
        case .traced(_, let isLast): isLast
        default: true
        }
    }
}

extension Reply {
    /// Whether this is a valid reply to the command. A refusal is valid for every command.
    package func answers(_ command: Command) -> Bool {
        switch (command, self) {
        case (_, .refused), (.subscribe, .subscribed), (.unsubscribe, .unsubscribed), (.publish, .published),
            (.createTopic, .topicCreated), (.destroyTopic, .topicDestroyed), (.listTopics, .topics),
            (.describeTopic, .topic), (.changeTopic, .topicChanged), (.topicPermission, .permission),
            (.retained, .retained),
            (.numberedHistory, .numbered), (.instruct, .instructed), (.census, .census),
            (.history, .history), (.row, .row), (.query, .rows), (.cancelQuery, .queriesCancelled),
            (.authenticate, .authenticated), (.presence, .presence), (.setPresence, .presenceSet),
            (.typing, .typingNoted), (.request, .requested), (.reply, .requested), (.acknowledge, .acknowledged),
            (.cluster, .cluster), (.consumer, .consumer),
            (.assume, .authenticated), (.watchOccupancy, .pong),
            (.figures, .figures), (.followFigures, .followingFigures), (.trace, .traced), (.ping, .pong):
            true
        default: false
        }
    }
}

/// The progress of a request that was sent to a responder.
package enum RequestProgress: Equatable, Sendable {
    /// One reply from the responder. `source` is the responder's session.
    case part(TopicName, payload: [UInt8], source: String, time: WallTime)
    /// The responder has finished. `replies` is the number of replies that it sent.
    case finished(TopicName, replies: Int)
    /// Confirms to a responder that its reply was forwarded. The value is the request's `replyTo` number.
    case replyTaken(UInt64)
}

/// A request that this connection should answer.
package struct RequestNotice: Equatable, Sendable {
    package let topic: TopicName
    /// The number that the client must include in its answer to this request. The number is valid only on this
    /// connection.
    package let replyTo: UInt64
    /// The user who sent the request; empty for an anonymous user.
    package let user: String
    /// The request's data: one JSON value, exactly as the requester sent it.
    package let payload: [UInt8]

    package init(topic: TopicName, replyTo: UInt64, user: String, payload: [UInt8]) {
        self.topic = topic
        self.replyTo = replyTo
        self.user = user
        self.payload = payload
    }
}

/// The answer to `get-topic`.
package struct TopicDescription: Sendable {
    package let definition: TopicDefinition
    package let statistics: TopicStatistics
    /// The number of subscribers, summed over all nodes that this node can reach.
    package let subscribers: UInt64
    package let heads: Cursor

    package init(definition: TopicDefinition, statistics: TopicStatistics, subscribers: UInt64, heads: Cursor) {
        self.definition = definition
        self.statistics = statistics
        self.subscribers = subscribers
        self.heads = heads
    }
}

/// A message to a client, other than a reply to a request.
package enum Notice: Sendable {
    /// The first message on every connection. `authenticateWithin` is the time that an unauthenticated client has to
    /// log in.
    indirect case opened(session: String, Principal, authenticateWithin: Duration?)
    /// A message for this subscriber only. Messages for many subscribers use ``ShardEffect/fanOut(_:_:)``.
    case event(Sequenced)
    case gap(TopicName, Gap)
    case cursor(TopicName, Cursor)
    /// An active subscription has ended, because its topic was deleted or the user may no longer read it.
    case subscriptionEnded(TopicName, Refusal)
    /// A connection joined a topic's presence list, left it, or changed its state.
    indirect case presence(PresenceEvent)
    /// The number of members that are present in a topic. For a topic with many members, the node sends this number
    /// instead of individual presence events.
    case presenceCount(TopicName, Int)
    /// Another user started or stopped typing. An event of the kind `left` means that the user stopped.
    indirect case typing(PresenceEvent)
    /// This connection is a responder of the topic, and should answer this request.
    indirect case request(RequestNotice)
    /// A message that a queue group has assigned to this connection.
    indirect case work(DeliveryNotice)
    /// A delivery or another event from the session's durable consumer.
    indirect case consumer(ConsumerNotice)
    /// An error that concerns the connection as a whole, not a particular request.
    case refused(Refusal)
    /// The node's metrics, sent once a second.
    indirect case figures(StatusReport)
    /// The node stops sending metrics, because the user has lost the permission to see them.
    case figuresEnded(Refusal)
    /// The payload of a ``UserInstruction`` for this connection.
    case instruction([UInt8])
    /// The token expires in 30 s.
    case tokenExpiring(WallTime)
    /// The node is shutting down. After this notice, it closes the connection with the WebSocket close code 1012.
    case draining(retryAfter: Duration, nodes: [String])
}

extension Reply {
    /// The approximate memory of one message, topic or member in a reply, without its payload or state.
    private static let itemBytes = 256

    /// Roughly how many bytes this reply uses for its messages, topics or members. Always zero for a reply to a write.
    package var resultBytes: Int {
        switch self {
        case .history(_, let page): Self.byteCount(of: page.messages)
        case .numbered(let numbered): Self.byteCount(of: numbered.page.messages)
        case .row(_, let row): Self.byteCount(of: [row])
        case .topics(let topics, _): topics.count * Self.itemBytes
        case .presence(_, let list):
            list.members.reduce(list.members.count * Self.itemBytes) { $0 + $1.entry.state.count }
        default: 0
        }
    }

    /// Roughly how many bytes of memory these messages use.
    package static func byteCount(of messages: [Sequenced]) -> Int {
        var bytes = messages.count * itemBytes
        for message in messages { bytes += message.record.payloadCount }
        return bytes
    }
}
