import Model

/// Subscription options for protocols whose clients use channels without creating them first. The options do not apply
/// to wildcard subscriptions.
package struct ChannelOptions: Sendable {
    package var missingTopic = MissingTopic.refuse
    /// Rights that the session has on the topic for as long as the subscription exists. See ``Principal/grants``.
    ///
    /// The protocol must first verify that the client may have these rights, for example by checking a signature.
    package var grant: TopicRights = []
    /// How a topic member is shown to other clients; nil to show the session's user.
    package var identity: MemberIdentity?
    package var occupancy: OccupancyOptions = []

    package init() {}

    /// What a subscription does if its topic does not exist.
    package enum MissingTopic: Sendable {
        /// The subscription is refused, unless a topic rule creates the topic.
        case refuse
        /// The topic is created if the session may create it.
        case create(TopicDefaults)
        /// The subscription succeeds and creates nothing. It receives all messages once the topic exists, and it stays
        /// active if the topic is deleted.
        case wait
    }

    var waitsForTopic: Bool { if case .wait = missingTopic { true } else { false } }

    var topicDefaults: TopicDefaults? { if case .create(let defaults) = missingTopic { defaults } else { nil } }
}

/// A protocol's settings for the topics that it creates on first use. A matching ``TopicRule`` takes precedence.
package struct TopicDefaults: Sendable {
    package var durability = TopicDefinition.Durability.disk
    /// The retention of the new topic; nil for the node's default.
    package var retention: Retention?
    /// The retention to use if ``retention`` is nil and the node's default is unlimited.
    package var fallbackRetention: Retention?
    /// The permission mask of the new topic; nil for the node's default.
    package var permission: PermissionMask?
    /// The owner of the new topic; nil for the session's user.
    package var owner: String?

    package init() {}
}

/// The name and the initial state of a topic member.
package struct MemberIdentity: Equatable, Sendable {
    package let user: String
    /// One JSON value, or empty for none. At most ``ShardSettings/presenceStateBytes``.
    package let state: [UInt8]

    package init(user: String, state: [UInt8]) {
        self.user = user
        self.state = state
    }
}

/// Options for a topic's cluster-wide count of subscriptions: whether this subscription is counted, and which updates
/// it receives.
package struct OccupancyOptions: OptionSet, Sendable {
    package let rawValue: UInt8

    package init(rawValue: UInt8) { self.rawValue = rawValue }

    /// The subscription is counted, and all nodes learn the count. See ``OwnCounts``.
    package static let counted = OccupancyOptions(rawValue: 1)
    /// Whenever the number of `counted` subscriptions changes, the subscriber gets the new number as
    /// ``Notice/presenceCount(_:_:)``.
    package static let observesCount = OccupancyOptions(rawValue: 2)
    /// The subscriber gets presence events per user instead of per connection. ``Notice/presence(_:)`` is sent only
    /// when a user's first connection joins or the user's last connection leaves.
    ///
    /// The limit ``ShardSettings/listedMembers`` does not apply to these events or to the list of members.
    package static let observesUsers = OccupancyOptions(rawValue: 4)
}
