import Model

/// A client request, independent of the client's protocol. Large cases are `indirect`, because commands are copied
/// several times.
package enum Command: Sendable {
    indirect case subscribe(Subscribe)
    case unsubscribe([TopicFilter])
    case publish(Publish)
    indirect case createTopic(CreateTopic)
    case destroyTopic(TopicName)
    indirect case listTopics(ListTopics)
    case describeTopic(TopicName)
    /// Changes a topic's settings. Settings that are nil stay as they are.
    indirect case changeTopic(TopicName, retention: Retention?, permission: PermissionMask?)
    case topicPermission(TopicName)
    indirect case history(History)
    indirect case numberedHistory(NumberedHistory)
    /// Sends an instruction to a user's connections on all nodes. Needs the role `admin`.
    indirect case instruct(UserInstruction)
    /// Counts the clients and subscribers of all nodes. Needs permission to monitor.
    case census
    /// Reads one row of a table.
    indirect case row(TopicName, key: String)
    /// Returns one page of retained messages, limited to those that the session may read. To get the next page, pass
    /// this page's ``RetainedPage/next`` as `after`.
    indirect case retained(TopicFilter, after: TopicName?)
    /// Runs a query. The result arrives in one or more chunks, each as ``Reply/rows(_:)``.
    indirect case query(Query)
    /// Cancels the session's queries that were started with this request id. Each query ends with a chunk that reports
    /// the cancellation. Answered by ``Reply/queriesCancelled(_:)``.
    case cancelQuery([UInt8])
    /// Replaces the session's principal with the principal from a new token.
    case authenticate(token: String)
    /// Logs the session in as the given principal, without checking a token. The protocol handler must have verified
    /// the principal already. The change takes effect before the next request. The reply is
    /// ``Reply/authenticated(_:)``.
    indirect case assume(Principal)
    /// Asks to be told when a topic gains its first subscriber or loses its last. The list of topics replaces any
    /// previous list. Only subscriptions with the option ``OccupancyOptions/counted`` are counted.
    ///
    /// The session first gets each topic's subscriber count as ``Notice/presenceCount(_:_:)``. A ``Reply/pong`` marks
    /// the end of these initial counts. After that, the session gets a notice whenever a count changes from 0 or to 0.
    ///
    /// The broker checks no permission, so the caller must first verify that the client may watch these topics.
    case watchOccupancy([TopicName])
    /// Lists who is present in a topic.
    case presence(TopicName)
    /// Sets the state that this connection shows to other members of a topic: one JSON value, or empty for none.
    indirect case setPresence(TopicName, state: [UInt8])
    /// Reports that the user started or stopped typing in a topic. `state` is shown to the others: one JSON value, or
    /// empty for none.
    indirect case typing(TopicName, isTyping: Bool, state: [UInt8])
    /// Sends a request to one of a topic's responders. The client gets one ``Reply/requested(_:)`` for each reply from
    /// the responder, and one more that marks the end.
    indirect case request(Ask)
    /// Replies to a request that this connection received.
    indirect case reply(RequestReply)
    /// Acknowledges a queue group message. The value is the `ackId` that came with the message.
    case acknowledge(UInt64)
    /// Opens, changes or closes a durable consumer, or acknowledges one of its deliveries.
    indirect case consumer(ConsumerCommand)
    /// Describes the cluster as this node sees it. Every user may see this.
    case cluster
    /// Returns the node's metrics. Needs permission to monitor.
    case figures
    /// Returns the node's metrics, and then sends them once a second as notices. Needs permission to monitor.
    case followFigures
    /// Traces what happens to messages. Needs permission to monitor. Answered by one or more
    /// ``Reply/traced(_:isLast:)``.
    indirect case trace(Trace)
    case ping
    /// Closes the connection with a WebSocket close code, because the client is done or has violated the protocol.
    case close(code: UInt16, reason: String)
    /// A placeholder for an invalid request. It waits in the queue like any other command. When its turn comes, the
    /// client gets the error. This keeps the replies in the order of the requests.
    case refuse(Refusal)

    /// A subscription to one or more topics. Each filter gets its own reply.
    package struct Subscribe: Sendable {
        package var filters: [TopicFilter]
        /// Only messages that meet all conditions are delivered.
        package var conditions: [Condition]
        package var since: Since?
        package var presence: PresenceOptions
        /// Whether the connection answers the topic's requests. Only allowed with an exact topic name.
        package var responds: Bool
        /// Whether the subscriber gets the table's current rows before it gets changes; nil means false. Ignored if
        /// `since` is set.
        package var snapshot: Bool?
        /// Whether this is one of several commands that together form the session's only subscription. They must all
        /// have the same `since`, and no conditions. If their filters overlap, `since` applies to a topic once, and
        /// only one reply has the topic's cursor.
        package var isPart = false
        /// The queue group to join. Requires an exact topic name, and cannot be combined with `since` or conditions.
        package var group: GroupOptions?
        package var channel = ChannelOptions()
    }

    /// The queue group that a subscriber wants to join. Each message goes to one member of the group.
    package struct GroupOptions: Equatable, Sendable {
        /// The name in Unicode Normalization Form C. Another spelling would be normalized again for each topic and
        /// message, on every node.
        package let name: String
        /// Whether members acknowledge messages. Messages that are not acknowledged go to another member.
        package var acknowledges: Bool
        /// How long this member has to acknowledge a message; default 30 s.
        package var timeout: Duration

        package init(name: String, acknowledges: Bool = false, timeout: Duration = .seconds(30)) {
            // The broker refuses a longer name, and normalizing it could take half a second.
            self.name = name.utf8.count <= ShardSettings().textBytes ? name.composed : name
            self.acknowledges = acknowledges
            self.timeout = timeout
        }
    }

    /// Which presence events a subscription receives.
    package enum PresenceOptions: Sendable {
        case none
        /// The subscription receives typing events.
        case typing
        /// The subscription receives an event when someone joins or leaves. The subscriber itself is not shown as
        /// present. Only allowed with an exact topic name.
        case observer
        /// The subscription receives an event when someone joins, leaves or types. The subscriber itself is shown to
        /// the others as present. Only allowed with an exact topic name.
        case member
    }

    /// Where a subscription starts: at the same point in all its topics, or at a cursor for each topic.
    package enum Since: Sendable {
        case start(ReadStart)
        /// Each topic starts at its cursor. A topic without a cursor starts at its oldest message.
        case cursors([TopicName: Cursor])
        /// Each topic starts at its cursor. A topic without a cursor starts at the time `othersAfter`, inclusive.
        case recent([TopicName: Cursor], othersAfter: WallTime)
    }

    /// A condition that a message must meet to be delivered. Clients send conditions in the JSON field `filters`, which
    /// is unrelated to the topic filters in ``Subscribe/filters``.
    package enum Condition: Sendable, Equatable {
        /// The event has this name.
        case event(String)
        /// The event has one of these names.
        case anyEvent([String])
        /// The message has a top-level field with this name and this JSON value. The values are compared as raw text.
        case field(String, equals: [UInt8])
        case headers(HeaderCondition)
    }

    /// A request to one of a topic's responders.
    package struct Ask: Sendable {
        package var topic: TopicName
        /// The request's data: one JSON value, exactly as the client sent it.
        package var payload: [UInt8]
        /// How long the client waits for the complete answer; default 30 s.
        package var timeout: Duration

        package init(topic: TopicName, payload: [UInt8], timeout: Duration = .seconds(30)) {
            self.topic = topic
            self.payload = payload
            self.timeout = timeout
        }
    }

    /// One part of the answer to a request.
    package struct RequestReply: Sendable {
        /// The `replyTo` number that came with the request.
        package var replyTo: UInt64
        /// The reply's data: one JSON value, exactly as the responder sent it. It can be empty if `isLast` is true.
        package var payload: [UInt8]
        package var isLast: Bool
        /// The responder's error message; nil if the request did not fail. A reply with an error has no payload, and no
        /// further replies follow it.
        package var failure: String?

        package init(replyTo: UInt64, payload: [UInt8], isLast: Bool) {
            self.replyTo = replyTo
            self.payload = payload
            self.isLast = isLast
        }

        package init(replyTo: UInt64, failure: String) {
            self.init(replyTo: replyTo, payload: [], isLast: true)
            self.failure = failure
        }

        /// The maximum length of ``failure``, in bytes.
        package static let failureLimit = 4_096
    }

    /// An operator's request to trace messages.
    package struct Trace: Sendable {
        package var subject: TraceSubject
        /// Whether the trace continues after it has described the current subscribers. If true, it then reports what
        /// happens to each new message.
        package var follows: Bool
        /// The roles and groups of the traced user, if known. While that user is offline, the trace uses them to check
        /// what the user may read.
        package var absentee: Principal?

        package init(_ subject: TraceSubject, follows: Bool = true, absentee: Principal? = nil) {
            self.subject = subject
            self.follows = follows
            self.absentee = absentee
        }
    }

    package struct CreateTopic: Sendable {
        package var name: TopicName
        package var kind: TopicDefinition.Kind
        package var durability: TopicDefinition.Durability
        package var retention: Retention
        /// The topic's permission mask; nil for the configured default.
        package var permission: PermissionMask?
        /// The topic's owner. The default is the owner set in the configuration. If none is set, it is the user who
        /// creates the topic. Only an admin may name another user.
        package var owner: String?
        /// If true, the command replaces the topic with an empty one that has the same properties. The topic must
        /// already exist, and the user needs permission to delete it.
        package var replacesTopic = false
        /// If true, the command creates the topic only if a publish would, and with the same settings. It is refused
        /// with ``Refusal/topicUnknown(_:)`` if no topic rule allows creation on first use.
        package var isFirstUse = false

        package init(
            name: TopicName, kind: TopicDefinition.Kind = .stream, durability: TopicDefinition.Durability = .disk,
            retention: Retention = .unlimited, permission: PermissionMask? = nil, owner: String? = nil
        ) {
            self.name = name
            self.kind = kind
            self.durability = durability
            self.retention = retention
            self.permission = permission
            self.owner = owner
        }
    }

    package struct ListTopics: Sendable {
        package var filter: TopicFilter?
        /// The maximum number of topics to return, from 1 to 10,000; default 1,000.
        package var limit: Int
        /// Only topics whose names come after this one.
        package var after: TopicName?

        package init(filter: TopicFilter? = nil, limit: Int = 1_000, after: TopicName? = nil) {
            self.filter = filter
            self.limit = limit
            self.after = after
        }
    }

    package struct History: Sendable {
        package var topic: TopicName
        package var since: ReadStart?
        package var until: WallTime?
        /// Returns only messages older than this position. Clients use it instead of `since` to page backwards.
        package var before: Stamp?
        /// The maximum number of messages to return, from 1 to 1,000; default 100.
        package var limit: Int
        /// Whether to return only messages that write a row, and leave out row deletions. If true, the topic must be a
        /// table.
        package var rowsOnly = false

        package init(topic: TopicName, since: ReadStart? = nil, until: WallTime? = nil, limit: Int = 100) {
            self.topic = topic
            self.since = since
            self.until = until
            self.limit = limit
        }

        /// A copy of this request that reads a table's rows. It starts at the oldest row, unless ``since`` or
        /// ``before`` is set.
        package var forRows: History {
            var rows = self
            rows.rowsOnly = true
            if since == nil, before == nil { rows.since = .beginning }
            return rows
        }
    }
}

/// How safely a message must be stored before the node replies to the publisher.
package enum Acknowledgement: String, Sendable {
    /// The publisher gets a reply only if the message is refused.
    case none
    /// This node has assigned the message an offset.
    case accepted
    /// The message is synced to this node's disk.
    case stored
    /// The message is synced to the disks of a majority of the replicas.
    case replicated
}

extension Command.Subscribe {
    /// The approximate memory of the filters and cursors, in bytes. It can be many times their size in the request.
    package var memorySize: Int {
        var bytes: Int = since?.memorySize ?? 0
        for filter in filters { bytes += 128 + filter.memorySize }
        return bytes
    }

    package init(
        filters: [TopicFilter], conditions: [Command.Condition] = [], since: Command.Since? = nil,
        presence: Command.PresenceOptions = .none, responds: Bool = false, snapshot: Bool? = nil,
        group: Command.GroupOptions? = nil
    ) {
        // Delegate to the other initializer for speed. If this initializer set each property itself, the compiler would
        // add a copy of the whole struct.
        self.init(
            filters: filters, conditions: conditions, since: since, presence: presence, responds: responds,
            snapshot: snapshot, group: group, channel: ChannelOptions())
    }
}
