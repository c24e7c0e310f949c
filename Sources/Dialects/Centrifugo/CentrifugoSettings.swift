import Broker
import Model

/// How a node serves Centrifugo's clients.
package struct CentrifugoSettings: Sendable {
    /// The options of each namespace, by name. Channels without a namespace use the entry with the empty name.
    ///
    /// The value is nil if the node has no Centrifugo configuration. In that case, every channel has all features, and
    /// the user's roles decide what a client may do.
    package var namespaces: [String: CentrifugoNamespace]?
    /// Channels with this prefix need a subscription token.
    package var privatePrefix = "$"
    /// The topic prefixes of Pusher apps. A namespace's `allow_…` options never give Centrifugo clients access to these
    /// topics.
    package var reservedPrefixes: [String] = []
    /// The prefix of personal channels; nil disables them. Each user is subscribed to the channel whose name is this
    /// prefix followed by the user's name.
    package var personalPrefix: String?
    /// Whether clients may connect without a token.
    package var allowsAnonymous = false
    /// Whether tokens with an empty `sub` are refused.
    package var requiresUser = false
    /// The maximum number of channels per connection.
    package var channelLimit = 128
    package var pingInterval = Duration.seconds(25)
    /// How long a client has to answer a ping. Must be less than ``pingInterval``.
    package var pongTimeout = Duration.seconds(8)
    /// How long a connection stays open after its token has expired. Clients wait for the expiry before they refresh a
    /// token, so they need this grace period.
    package var connectionGrace = Duration.seconds(25)
    /// The minimum time for which a subscription continues after its token has expired.
    package var subscriptionGrace = Duration.seconds(25)
    /// How durably a message must be stored before its publish is answered. Applies to channels with history.
    package var acknowledgement = Acknowledgement.replicated

    /// The user name under which the server API publishes. It is also the default owner of the topics that are created
    /// for channels.
    ///
    /// The leading `$` makes the broker detect duplicates by message id alone, without comparing their content.
    /// Centrifugo's `idempotency_key` requires this.
    package static let serverUser = "$centrifugo"

    package init() {}

    package var usesRoles: Bool { namespaces == nil }

    /// The topic prefixes of the configured namespaces, such as `chat:` for the namespace `chat`. If a user who is not
    /// an admin creates a topic with one of these prefixes, its default owner is ``serverUser``.
    package var reservations: [TopicReservation] {
        let names = (namespaces ?? [:]).keys.filter { !$0.isEmpty }.sorted()
        return names.flatMap { ["\($0):", "\(privatePrefix)\($0):"] }.map {
            TopicReservation(
                prefix: CentrifugoChannel.escapingDollar(in: $0), includesDeeperLevels: true, owner: Self.serverUser)
        }
    }

    /// The channels to which not every user may subscribe; nil if the node has no Centrifugo configuration. This leaves
    /// out plain names such as `orders`, because they look like any other topic.
    package var restrictedChannels: RestrictedChannels? {
        guard let namespaces else { return nil }
        let closed = namespaces.filter { !$0.key.isEmpty && !$0.value.options.contains(.subscribeForClient) }
        let userLimited = namespaces.filter { $0.value.options.contains(.allowUserLimitedChannels) }
        let prefixes = [privatePrefix, personalPrefix ?? ""] + closed.keys.sorted().map { "\($0):" }
        return RestrictedChannels(
            prefixes: prefixes.map(CentrifugoChannel.escapingDollar), userLimitedNamespaces: userLimited.keys.sorted(),
            namespaces: namespaces.keys.sorted(), application: Self.serverUser)
    }
}

/// The options of the channels in one namespace.
package struct CentrifugoNamespace: Sendable {
    package var options: Set<Option> = []
    /// The limits of a channel's history; nil disables history. A ``Retention`` without limits selects the node's
    /// default retention.
    @Indirect package var history: Retention?
    /// Whether a reconnecting client gets only the newest message instead of all that it missed (`force_recovery_mode:
    /// cache`).
    package var recoversNewestOnly = false

    /// The raw values are the keys in Centrifugo's configuration.
    package enum Option: String, CaseIterable, Sendable {
        case presence
        case joinLeave = "join_leave"
        case forcePushJoinLeave = "force_push_join_leave"
        case forcePositioning = "force_positioning"
        case forceRecovery = "force_recovery"
        case allowPositioning = "allow_positioning"
        case allowRecovery = "allow_recovery"
        case allowTagsFilter = "allow_tags_filter"
        case allowUserLimitedChannels = "allow_user_limited_channels"
        case subscribeForClient = "allow_subscribe_for_client"
        case subscribeForAnonymous = "allow_subscribe_for_anonymous"
        case publishForClient = "allow_publish_for_client"
        case publishForSubscriber = "allow_publish_for_subscriber"
        case publishForAnonymous = "allow_publish_for_anonymous"
        case historyForClient = "allow_history_for_client"
        case historyForSubscriber = "allow_history_for_subscriber"
        case historyForAnonymous = "allow_history_for_anonymous"
        case presenceForClient = "allow_presence_for_client"
        case presenceForSubscriber = "allow_presence_for_subscriber"
        case presenceForAnonymous = "allow_presence_for_anonymous"

        /// The options that together let any client subscribe, publish, and read history and presence.
        package static let permissions: Set<Option> = [
            .subscribeForClient, .subscribeForAnonymous, .publishForClient, .publishForAnonymous, .historyForClient,
            .historyForAnonymous, .presenceForClient, .presenceForAnonymous,
        ]
    }

    package init() {}

    /// The options of all channels on a node without a Centrifugo configuration.
    static let unconfigured: CentrifugoNamespace = {
        var namespace = CentrifugoNamespace()
        namespace.options = Set(Option.allCases).subtracting([.forcePushJoinLeave])
        namespace.history = .unlimited
        return namespace
    }()
}

/// The node's Centrifugo settings and keys.
package protocol CentrifugoAuthority: AnyObject, Sendable {
    var settings: CentrifugoSettings { get }

    /// Verifies a token's signature, audience and issuer, and returns its claims as JSON.
    ///
    /// If authentication is off and the node has no Centrifugo configuration, nothing is verified. The result is then
    /// nil, unless the node gives admin rights to clients without credentials. Such a node returns the unverified
    /// claims.
    func claims(of token: String, isForSubscription: Bool) throws(Refusal) -> [UInt8]?

    /// Returns the client's identity and permissions. `claims` are those of its connection token, or nil if it sent no
    /// token.
    func principal(user: String, claims: [UInt8]?, at now: WallTime) throws(Refusal) -> Principal
}
