import Model

/// Identifies a connection of one shard. A later connection may reuse the index, but has a different generation.
package struct ConnectionID: Hashable, Comparable, Sendable {
    package let index: UInt32
    package let generation: UInt32

    package init(index: UInt32, generation: UInt32) {
        self.index = index
        self.generation = generation
    }

    package static func < (left: ConnectionID, right: ConnectionID) -> Bool {
        (left.index, left.generation) < (right.index, right.generation)
    }
}

/// Identifies a topic's list of live receivers on one event loop. The index is reused after `.dropList`.
package struct ListID: Hashable, Sendable {
    package let index: UInt32

    package init(index: UInt32) {
        self.index = index
    }
}

/// What the caller of a shard must do. Effects must be carried out in order.
///
/// There is an effect for every message, so the enum must be small. The values of less frequent effects are therefore
/// stored indirectly.
package enum ShardEffect: Sendable {
    case reply(ConnectionID, RequestReference, Reply)
    case notify(ConnectionID, Notice)
    /// Adds a connection to a topic's list of live receivers.
    case join(ListID, ConnectionID)
    /// Removes a connection from a topic's list of live receivers.
    case leave(ListID, ConnectionID)
    /// The list is empty, and its index can be reused.
    case dropList(ListID)
    /// Sends a message to all receivers on a list. The message is encoded only once for each protocol.
    case fanOut(ListID, Sequenced)
    /// Reports a gap in the live stream to all receivers on a list.
    indirect case fanOutGap(ListID, TopicName, Gap)
    /// Sends a cursor notice to all receivers on a list. The notice moves their cursors past messages that were not
    /// delivered, such as duplicates.
    indirect case fanOutCursor(ListID, TopicName, Cursor)
    /// Verifies a token outside the event loop. Pass the result to the shard's method `verified`.
    indirect case verify(ConnectionID, RequestReference, token: String)
    /// Reads from the log. Pass the result to the shard's method `page`.
    indirect case read(ReadID, TopicRead)
    /// Collects the statistics of a topic. Pass the result to the shard's method `described`.
    indirect case describe(ReadID, TopicDefinition)
    /// Runs a query outside the event loop. Pass each chunk of the result to the shard's method `queried`, and a
    /// failure to `queryRefused`. The first chunk can be passed at once. Each later chunk must wait for the effect
    /// `resumeQuery`.
    indirect case query(QueryID, QueryTask)
    /// The connection has room for another chunk of a query.
    case resumeQuery(QueryID)
    /// Cancels a query. No answer is expected.
    case cancelQuery(QueryID)
    /// Collects the status of the node and the cluster. Pass the result to the shard's method `reported`.
    case report(ReadID)
    /// Tells the other nodes which topics to start or stop forwarding to this loop. When every reachable member has
    /// confirmed, call the shard's method `interestConfirmed`.
    indirect case interest(InterestID, added: [TopicFilter], removed: [TopicFilter])
    /// Announces who has joined, left, changed their state, or started or stopped typing on this loop. All loops of all
    /// nodes, including this one, then get a call to `presenceChanged`.
    case announce([PresenceChange])
    /// Waits until every reachable member has processed all earlier announcements. Then call the shard's method
    /// `interestConfirmed`.
    case confirmAnnouncements(InterestID)
    /// Sends a message to an event loop of any node, including this one. The destination shard gets it through `route`.
    /// If the message cannot be delivered, `lost` is called on this shard.
    indirect case peerMessage(PeerMessage, to: NodeID, loop: Int)
    /// Lists who is present in a topic. If there are more than `limit` members, only counts them. Pass the result to
    /// the shard's method `presenceListed`.
    indirect case presence(ReadID, TopicName, limit: Int)
    /// Stops reading the connection's socket, because the connection has exceeded its request rate.
    case hold(ConnectionID)
    /// Resumes reading the connection's socket.
    case release(ConnectionID)
    /// Records in `$audit` an action that the connection's user performed or was denied.
    indirect case record(AuditedAction, by: String, ConnectionID)
    /// Sends a ping with this number after all queued output. When the pong arrives, call `pingAnswered`. Server-sent
    /// event streams have no pings.
    case ping(ConnectionID, UInt64)
    /// Measures how much output is queued for the client. Pass the result to the shard's method `outputMeasured`.
    case measureOutput(ConnectionID)
    /// Closes a connection with a WebSocket close code and a reason.
    case close(ConnectionID, code: UInt16, reason: String)
}

/// Identifies one of a shard's pending reads.
package struct ReadID: Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }
}

/// Identifies a shard's wait for a confirmation, for example that the other nodes now forward a topic's messages.
package struct InterestID: Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }
}
