import Model

/// Identifies a connection within one shard. A later connection may reuse `index`, but gets a different `generation`.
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

/// Identifies a topic's list of live receivers on one event loop. After `.dropList`, another list can get the same id.
package struct ListID: Hashable, Sendable {
    package let index: UInt32

    package init(index: UInt32) {
        self.index = index
    }
}

/// An action that a shard asks its caller to perform. The caller must perform the effects in order.
///
/// Every message produces an effect, so this enum must be small. The less frequent cases are therefore `indirect`.
package enum ShardEffect: Sendable {
    case reply(ConnectionID, RequestReference, Reply)
    case notify(ConnectionID, Notice)
    /// Adds a connection to a topic's list of live receivers.
    case join(ListID, ConnectionID)
    /// Removes a connection from a topic's list of live receivers.
    case leave(ListID, ConnectionID)
    /// Discards an empty list of receivers, so that its index can be reused.
    case dropList(ListID)
    /// Sends a message to all receivers on a list. The message is encoded only once for each protocol.
    case fanOut(ListID, Sequenced)
    /// Tells all receivers on a list that they have missed messages.
    indirect case fanOutGap(ListID, TopicName, Gap)
    /// Sends a cursor notice to all receivers on a list. The notice moves their cursors past messages that were not
    /// delivered, such as duplicates.
    indirect case fanOutCursor(ListID, TopicName, Cursor)
    /// Verifies a token outside the event loop. Pass the result to the shard's method `verified`.
    indirect case verify(ConnectionID, RequestReference, token: String)
    /// Reads from the log. Pass the result to the shard by calling `page`.
    indirect case read(ReadID, TopicRead)
    /// Collects the statistics of a topic. Pass the result to the shard's method `described`.
    indirect case describe(ReadID, TopicDefinition)
    /// Runs a query outside the event loop. Pass each chunk of the result to the shard's method `queried`, or an error
    /// to `queryRefused`. After each chunk, wait for a `resumeQuery` effect before you pass the next one.
    indirect case query(QueryID, QueryTask)
    /// The connection has room for the next chunk of a query's result.
    case resumeQuery(QueryID)
    /// Cancels a query. No answer is expected.
    case cancelQuery(QueryID)
    /// Collects the status of the node and the cluster. Pass the result to the shard's method `reported`.
    case report(ReadID)
    /// Tells the other nodes which topics to start or stop forwarding to this loop. When every reachable node has
    /// confirmed, call the shard's method `interestConfirmed`. If both lists are empty, the nodes only confirm.
    indirect case interest(InterestID, added: [TopicFilter], removed: [TopicFilter])
    /// Announces presence changes of this loop's clients: joins, departures, state changes, and the start or end of
    /// typing. `presenceChanged` is then called on every loop of every node, including this loop.
    case announce([PresenceChange])
    /// Wait until every reachable node has processed all earlier announcements. Then call `interestConfirmed` on the
    /// shard.
    case confirmAnnouncements(InterestID)
    /// Sends a message to an event loop of any node, including this node. The receiving shard gets the message in its
    /// `route` method. If delivery fails, the sending shard gets the message back in its `lost` method.
    /// `traffic` is nil unless the message is about a request, or delivers to a group member.
    indirect case peerMessage(PeerMessage, to: NodeID, loop: Int, traffic: ClientTraffic? = nil)
    /// Call the shard's method `sendingConfirmed` once all earlier ``peerMessage(_:to:loop:traffic:)`` effects are
    /// done. Such an effect is done when its message has been queued for the destination node, or returned to the
    /// shard's method `lost`.
    case confirmSending
    /// The postponed requests of a session may be able to run now. Without this effect, they wait for their next retry.
    case retryRequests(ConnectionID)
    /// Lists the members who are present in a topic. If there are more than `limit` members, the result says only how
    /// many there are. Pass the result to the shard's method `presenceListed`.
    indirect case presence(ReadID, TopicName, limit: Int)
    /// Stops reading the connection's socket, because the connection has exceeded its request rate.
    case hold(ConnectionID)
    /// Resumes reading the connection's socket.
    case release(ConnectionID)
    /// Writes an entry to `$audit` about an action that the connection's user performed or was denied.
    indirect case record(AuditedAction, by: String, ConnectionID)
    /// Sends a numbered ping after the output that is already queued. When the pong arrives, call `pingAnswered`. SSE
    /// (server-sent events) connections do not support pings.
    case ping(ConnectionID, UInt64)
    /// Measure how much output is queued for the client, and pass the result to the shard's method `outputMeasured`.
    case measureOutput(ConnectionID)
    /// Closes a connection with a WebSocket close code and a reason.
    case close(ConnectionID, code: UInt16, reason: String)
    /// Closes a connection without waiting for the client. The client must receive no further output.
    case evict(ConnectionID, EvictionCause)
    /// Releases the index of a closed connection for reuse. The shard emits this effect only if it still needed the
    /// index when the connection closed (see ``Shard/keepsIndex(of:)``).
    case freeIndex(ConnectionID)
}

/// Identifies one of a shard's pending reads.
package struct ReadID: Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }
}

/// Identifies a confirmation that a shard expects from the other nodes. For example, a shard asks them to forward a
/// topic's messages, and waits until they confirm that forwarding has started.
package struct InterestID: Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }
}

/// Why a connection is closed without waiting for its client.
package enum EvictionCause: Sendable {
    /// The node is short of memory.
    case memory
    /// The connection's user delays the event loop. See ``DelayLimiter``.
    case delay

    /// The reason that the client is told.
    package var reason: String {
        switch self {
        case .memory: "the node is short of memory"
        case .delay: "this user's own messages or overlapping wildcards delay the node (limits.delivery-seconds)"
        }
    }
}
