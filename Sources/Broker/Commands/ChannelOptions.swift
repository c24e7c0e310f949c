import Model

/// Subscription options for protocols such as Pusher, in which a client uses a channel without creating it first. The
/// options do not apply to wildcard subscriptions.
package struct ChannelOptions: Sendable {
    package var missingTopic = MissingTopic.refuse
    /// Rights that the session has on the topic for as long as the subscription exists. See ``Principal/grants``.
    ///
    /// The code that sets this option must first verify that the client is entitled to these rights, for example by
    /// checking a signature.
    package var grant: TopicRights = []
    /// The name and state that other clients see for this subscriber in presence; nil to show the session's user.
    package var identity: MemberIdentity?
    /// Another topic that the client may have meant (``Command/Publish/twin``). The subscription is refused if that
    /// topic is private or a table.
    package var twin: TopicName?
    package var occupancy: OccupancyOptions = []

    package init() {}

    /// What a subscription does if its topic does not exist.
    package enum MissingTopic: Sendable {
        /// Refuse the subscription, unless a ``TopicRule`` in the configuration creates the topic on first use.
        case refuse
        /// The topic is created if the session may create it.
        case create(TopicDefaults)
        /// The subscription succeeds even though the topic does not exist, and waits for someone else to create it. It
        /// then receives all of the topic's messages. It also stays active if the topic is deleted later.
        case wait
    }

    var waitsForTopic: Bool { if case .wait = missingTopic { true } else { false } }

    var topicDefaults: TopicDefaults? { if case .create(let defaults) = missingTopic { defaults } else { nil } }
}

/// Default settings for the topics that a protocol creates on first use. A matching ``TopicRule`` overrides them.
package struct TopicDefaults: Sendable {
    package var durability = TopicDefinition.Durability.disk
    /// The retention of the new topic; nil for the node's default.
    package var retention: Retention?
    /// The retention that the new topic gets if the node's default is to keep messages forever. Ignored if
    /// ``retention`` is set.
    package var fallbackRetention: Retention?
    /// The permission mask of the new topic; nil for the node's default.
    package var permission: PermissionMask?
    /// The owner of the new topic; nil for the session's user.
    package var owner: String?

    package init() {}
}

/// The name and the initial state that other clients see for a subscriber who is present in a topic.
package struct MemberIdentity: Equatable, Sendable {
    package let user: String
    /// The subscriber's initial presence state, as JSON; empty if there is no state. Its size is limited to
    /// ``ShardSettings/PresenceSettings/stateBytes``.
    package let state: [UInt8]

    package init(user: String, state: [UInt8]) {
        self.user = user
        self.state = state
    }
}

/// A subscription's options for subscriber counts. They say whether the subscription is included in its topic's
/// cluster-wide count, and what the subscriber is told when subscribers come and go.
package struct OccupancyOptions: OptionSet, Sendable {
    package let rawValue: UInt8

    package init(rawValue: UInt8) { self.rawValue = rawValue }

    /// The subscription is included in the topic's number of subscribers. All nodes learn that number. See
    /// ``OwnCounts``.
    package static let counted = OccupancyOptions(rawValue: 1)
    /// The subscriber is told how many of the topic's subscriptions have the option `counted`. It gets a
    /// ``Notice/presenceCount(_:_:)`` whenever that number changes.
    package static let observesCount = OccupancyOptions(rawValue: 2)
    /// The subscriber gets presence events per user instead of per connection. ``Notice/presence(_:)`` is sent only
    /// when a user's first connection joins or the user's last connection leaves.
    ///
    /// These events are sent regardless of the number of members in the topic. The subscriber can also receive a longer
    /// member list: the limit is ``ShardSettings/PresenceSettings/listedMembersOfUsers`` instead of `listedMembers`.
    package static let observesUsers = OccupancyOptions(rawValue: 4)
}
