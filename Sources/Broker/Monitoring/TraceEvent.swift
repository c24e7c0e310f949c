import Model

/// One event in a trace of a topic or a user.
package struct TraceEvent: Equatable, Sendable {
    /// What happened.
    package enum Kind: String, Sendable {
        /// A client's message was accepted.
        case published
        /// A client's message was refused. The event's `reason` says why.
        case refused
        /// A message has reached a node.
        case arrived
        /// A message has not reached a node in time. The event's `reason` says why.
        case missing
        /// The result of delivering a message to one subscriber. See the event's `outcome`.
        case delivery
        /// A report on the current state of one subscriber. See the event's `outcome`.
        case subscriber
        /// There are more subscribers than the trace lists. The event's ``count`` says how many are not listed.
        case more
        /// The connection of a subscriber has ended.
        case closed
        /// A subscription was refused. The event's `reason` says why.
        case subscriptionRefused = "subscription-refused"
        /// A node has become unreachable, or reachable again.
        case node
        /// Information about the topic.
        case topic
        /// Some events were dropped because there were too many. The event's ``count`` says how many were dropped.
        case leftOut = "left-out"
        /// Tracing of messages has begun. All queried nodes have answered the trace request, or their time to answer
        /// has run out.
        case ready
    }

    /// What happened to a message for one subscriber.
    package enum Outcome: String, Sendable {
        /// The message was written to the subscriber's connection. A later event reports ``received`` or ``unread``.
        case sent
        /// The client has answered a ping that was sent after the message, so it has read the message.
        case received
        /// The client is not reading: it has not answered a ping that was sent after the message.
        case unread
        /// The message is queued, because the subscriber reads too slowly or is still receiving earlier messages.
        case queued
        /// The message is no longer stored. The subscriber is told that it has missed messages.
        case lost
        /// The subscriber's filters exclude the message.
        case filtered
        /// The subscriber may not read the topic or the row.
        case forbidden
        /// The subscriber is in a queue group, so another member of the group may get the message instead.
        case group
        /// The client has not subscribed to the topic.
        case unsubscribed
        /// The subscription is not active yet.
        case subscribing
        /// The user is connected. The event's `reason` lists what the user has subscribed to.
        case connected
        /// The user is not connected.
        case absent
        /// The client was connected to a node that cannot be reached.
        case unreachable
    }

    /// A client, as seen by its node.
    package struct Client: Equatable, Sendable {
        package var user: String
        /// The session's id. It is the `source` of the messages that the session publishes.
        package var session: String
        /// Where the client is connected. Nil if the client is not connected, or is known only as the publisher of a
        /// message.
        package var location: Location?

        /// Identifies a connection within its node, and says which protocol the connection uses.
        package struct Location: Hashable, Sendable {
            package let loop: Int
            package let connection: ConnectionID
            package let dialect: String

            package init(loop: Int, connection: ConnectionID, dialect: String) {
                (self.loop, self.connection, self.dialect) = (loop, connection, dialect)
            }
        }

        package init(user: String, session: String, location: Location? = nil) {
            (self.user, self.session, self.location) = (user, session, location)
        }
    }

    package var kind: Kind
    package var time: WallTime
    /// The name of the node where the event occurred, or its id if the name is unknown. Empty if the event is not about
    /// a particular node.
    package var node: String
    package var topic: TopicName?
    /// The message that the event is about.
    package var message: Stamp?
    /// The publisher or the subscriber.
    package var client: Client?
    package var outcome: Outcome?
    /// The reason as text for operators; may be empty.
    package var reason = ""
    /// The number of unlisted subscribers (in a `more` event) or dropped events (in a `leftOut` event).
    package var count: UInt64 = 0
    /// When the client was last heard from, if known. Set only for a client that has stopped reading.
    package var since: WallTime?
    /// The number of bytes queued for the client. Set only for a client that has stopped reading.
    package var waitingBytes: UInt64 = 0
    /// The message as one JSON value. Empty if the message is too long, if it is a table row, or if the operator may
    /// not read it.
    package var data: [UInt8] = []

    package init(_ kind: Kind, at time: WallTime, node: String, topic: TopicName? = nil, message: Stamp? = nil) {
        self.kind = kind
        self.time = time
        self.node = node
        self.topic = topic
        self.message = message
    }

    /// The largest payload that an event includes in ``data``, in bytes. Larger payloads are left out.
    static let dataLimit = 1_024
}

/// What to trace.
///
/// - Only `topic` is set: all messages of that topic.
/// - Only `user` is set: all messages that the user publishes or receives.
/// - Both are set: what the user receives from the topic.
package struct TraceSubject: Equatable, Sendable {
    package var topic: TopicFilter?
    package var user: String?

    package init(topic: TopicFilter? = nil, user: String? = nil) {
        self.topic = topic
        self.user = user
    }

    /// Whether messages of this topic can be part of the trace.
    func includes(_ topic: TopicName) -> Bool { self.topic?.matches(topic) ?? true }

    /// Whether the trace shows where the messages from `publisher` entered the cluster, and which nodes they reached.
    func showsOrigin(of publisher: String) -> Bool { topic != nil || publisher == user }

    /// Whether the trace shows all deliveries of the messages from `publisher`. If false, it shows only the deliveries
    /// to ``user``.
    func showsAllSubscribers(of publisher: String) -> Bool { user == nil || topic == nil && publisher == user }
}

/// Identifies a trace by the event loop that started it, and by a number that this loop assigned.
package struct TraceID: Hashable, Sendable {
    /// The id and epoch of the node to which the operator is connected.
    package let origin: Origin
    package let loop: Int
    package let number: UInt64

    package init(origin: Origin, loop: Int, number: UInt64) {
        self.origin = origin
        self.loop = loop
        self.number = number
    }
}

/// Asks an event loop to send events for a trace. The request works like a lease: the loop stops sending unless the
/// request is repeated periodically.
package struct TraceOrder: Equatable, Sendable {
    package let id: TraceID
    package let subject: TraceSubject
    /// If true, the event loop must report whether the traced subscribers are currently receiving messages.
    package var explains: Bool
    /// Whether the loop must keep sending trace events for new messages. To end a trace, send an order in which both
    /// `follows` and `explains` are false.
    package var follows: Bool
    /// Whether the event loop that receives this `TraceOrder` must forward it to the node's other loops.
    package var isForNode: Bool

    package init(id: TraceID, subject: TraceSubject, explains: Bool, follows: Bool, isForNode: Bool) {
        self.id = id
        self.subject = subject
        self.explains = explains
        self.follows = follows
        self.isForNode = isForNode
    }
}

/// The events that an event loop reports for a trace.
package struct TraceReport: Equatable, Sendable {
    package let id: TraceID
    package var events: [TraceEvent]
    /// The number of messages that were left out because of the trace's rate limit.
    package var leftOut: UInt64 = 0
    package let node: NodeID
    package let loop: Int
    /// The number of event loops on the reporting node. It is set only in the last report of a loop's answer, and is 0
    /// in all other reports.
    ///
    /// A trace can ask every loop for an answer (``TraceOrder/explains``). This number tells the receiver how many
    /// answers to wait for.
    package var loops = 0

    package init(id: TraceID, events: [TraceEvent], leftOut: UInt64 = 0, node: NodeID, loop: Int, loops: Int = 0) {
        self.id = id
        self.events = events
        self.leftOut = leftOut
        self.node = node
        self.loop = loop
        self.loops = loops
    }
}
