/// Identifies one presence entry: a connection, a topic, and the kind of presence.
package struct PresenceKey: Hashable, Comparable, Sendable {
    package let scope: PresenceScope
    /// The connection's session id, unique in the cluster.
    package let connection: String

    package init(_ kind: PresenceScope.Kind, in topic: TopicName, connection: String) {
        scope = PresenceScope(kind: kind, topic: topic.composedIfValid)
        self.connection = connection
    }

    package static func < (left: PresenceKey, right: PresenceKey) -> Bool {
        (left.scope, left.connection) < (right.scope, right.connection)
    }
}

/// A topic and a kind of presence in it.
package struct PresenceScope: Hashable, Comparable, Sendable {
    package let kind: Kind
    package let topic: TopicName

    /// The ways in which a connection can be present in a topic.
    package enum Kind: UInt8, Sendable, CaseIterable {
        /// The connection is present in the topic.
        case member = 0
        /// The user is typing.
        case typing = 1
        /// The connection answers requests in the topic. The entry's `state` holds the connection's address, which
        /// tells the nodes where to send requests.
        case responder = 2
        /// The entry's connection is a member of one of the topic's queue groups. Nodes use the entry's `state` to
        /// route messages to the member. Clients do not see `state`.
        case groupMember = 3
        /// The entry holds the number of subscribers that the topic has on one event loop. In the entry's key, the
        /// field `connection` identifies the event loop instead of a connection.
        case subscribers = 4
        /// The connection uses a durable consumer that belongs to a consumer group. The entry's `state` holds data for
        /// routing messages. Clients do not see it.
        case sharingConsumer = 20

        /// Whether the topic's readers see the entries of this kind.
        package var isShownToReaders: Bool { self == .member || self == .typing }

        /// The first version of the node-to-node protocol that supports this kind of presence.
        package var needs: UInt8 {
            switch self {
            case .member, .typing: WireVersions.presence
            case .responder, .groupMember: WireVersions.peerMessages
            case .subscribers: WireVersions.occupancy
            case .sharingConsumer: WireVersions.consumers
            }
        }
    }

    package init(kind: Kind, topic: TopicName) {
        self.kind = kind
        self.topic = topic
    }

    package static func < (left: PresenceScope, right: PresenceScope) -> Bool {
        (left.topic, left.kind.rawValue) < (right.topic, right.kind.rawValue)
    }
}

/// The data of a presence entry.
package struct PresenceEntry: Equatable, Sendable {
    /// The user's name; empty for an anonymous user.
    package var user: String
    package let since: WallTime
    /// For a topic member, this is the JSON value that the client has set; empty for none. For a responder or a group
    /// member, it is the encoded address of the connection, plus any group options.
    package var state: [UInt8]
    /// The topic's generation, which changes when the topic is deleted and recreated. Set for topic members, typing
    /// users and responders.
    ///
    /// It is nil if the topic does not exist yet, or if the entry comes from a node with an older build.
    package var generation: UInt32?
    /// The topic's version on the node that sent this entry. A receiving node hides the entry until its own copy of the
    /// topic is at least as new. Only the entries of topic members and typing users have a version.
    package var topicVersion: TopicVersion?

    package init(user: String, since: WallTime, state: [UInt8] = [], generation: UInt32? = nil) {
        self.user = user
        self.since = since
        self.state = state
        self.generation = generation
    }

    /// Whether the entry belongs to a different generation of the topic, for example to one that was deleted.
    ///
    /// - Parameter current: the topic's current generation; nil if the topic does not exist.
    package func isOfOtherGeneration(than current: UInt32?) -> Bool { generation != nil && generation != current }

    /// Whether clients see no difference between two entries.
    package func looksLike(_ other: PresenceEntry) -> Bool {
        user == other.user && since == other.since && state == other.state
    }

    /// Creates an entry of the kind ``PresenceScope/Kind/subscribers``. `since` is when the number last changed.
    package init(subscribers: Int, since: WallTime) {
        let state = withUnsafeBytes(of: UInt32(clamping: subscribers).bigEndian, Array.init)
        self.init(user: "", since: since, state: state)
    }

    /// The number of subscriptions. Use this property only on an entry of the kind ``PresenceScope/Kind/subscribers``.
    package var subscribers: Int { state.prefix(4).reduce(0) { $0 << 8 | Int($1) } }
}

/// A change to the presence entries of a node.
package enum PresenceChange: Equatable, Sendable {
    case set(PresenceKey, PresenceEntry)
    case remove(PresenceKey)

    package var key: PresenceKey {
        switch self {
        case .set(let key, _), .remove(let key): key
        }
    }
}

/// A presence change, as subscribers and other nodes receive it.
package struct PresenceEvent: Equatable, Sendable {
    package let what: What
    package let key: PresenceKey
    package let entry: PresenceEntry
    /// The name of the node that has the connection.
    package let node: String
    /// The id of that node.
    package let nodeID: NodeID
    /// How many presence entries the topic has after the change, across all nodes. Only entries of the same kind as the
    /// changed entry count. If that kind is ``PresenceScope/Kind/subscribers``, the value is the number of
    /// subscriptions.
    package let count: Int
    /// Whether this is the user's first connection in the topic, counting all nodes.
    package let isNewUser: Bool
    /// The name of the user, if this change removed the user's last connection from the topic; otherwise nil.
    package let departedUser: String?

    package enum What: Sendable {
        case joined
        case updated
        case left
    }

    package init(
        _ what: What, _ key: PresenceKey, _ entry: PresenceEntry, node: String, id: NodeID = NodeID(rawValue: 0),
        count: Int, isNewUser: Bool = false, departedUser: String? = nil
    ) {
        self.what = what
        self.key = key
        self.entry = entry
        self.node = node
        nodeID = id
        self.count = count
        self.isNewUser = isNewUser
        self.departedUser = departedUser
    }
}

/// The connections present in a topic, across all nodes.
package struct PresenceList: Equatable, Sendable {
    /// The members, sorted by arrival time, node and connection. The list is empty if there are more members than the
    /// request's limit allows.
    package let members: [Member]
    /// The number of members.
    package let count: Int
    /// The number of different users among the members.
    package let userCount: Int
    /// The number of subscriptions to the topic, including those of clients that are not in `members`.
    package let subscribers: Int

    package struct Member: Equatable, Sendable {
        package let node: String
        package let connection: String
        package let entry: PresenceEntry

        package init(node: String, connection: String, entry: PresenceEntry) {
            self.node = node
            self.connection = connection
            self.entry = entry
        }
    }

    package init(members: [Member], count: Int, userCount: Int = 0, subscribers: Int = 0) {
        self.members = members
        self.count = count
        self.userCount = userCount
        self.subscribers = subscribers
    }

    /// Returns a copy of the list without the members of other generations of the topic. A topic gets a new generation
    /// each time it is created.
    ///
    /// - Parameter generation: the topic's current generation; nil if the topic does not exist.
    package func limited(to generation: UInt32?) -> PresenceList {
        let kept = members.filter { !$0.entry.isOfOtherGeneration(than: generation) }
        guard kept.count < members.count else { return self }
        return PresenceList(
            members: kept, count: kept.count, userCount: Set(kept.map(\.entry.user)).count, subscribers: subscribers)
    }
}
