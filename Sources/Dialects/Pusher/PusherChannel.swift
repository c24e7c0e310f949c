import Model

/// A valid channel of an app. The start of its name determines how it behaves.
package struct PusherChannel: Equatable, Sendable {
    package let name: String
    package let kind: Kind
    package let topic: TopicName

    package enum Kind: Sendable {
        case `public`
        case `private`
        /// A private channel whose events the application encrypts.
        case encrypted
        case presence
        /// A channel that carries the events for one signed-in user.
        case user

        fileprivate init(of name: String) {
            let kinds: [Kind] = [.user, .presence, .encrypted, .private]
            self = kinds.first { name.utf8.starts(with: $0.prefix.utf8) } ?? .public
        }

        var prefix: String {
            switch self {
            case .public: ""
            case .private: "private-"
            case .encrypted: "private-encrypted-"
            case .presence: "presence-"
            case .user: "#server-to-user-"
            }
        }
    }

    /// Whether this is a cache channel, in which new subscribers get the most recent event.
    package var isCache: Bool { kind != .user && name.dropFirst(kind.prefix.count).hasPrefix("cache-") }

    /// Whether subscribers may send events. Clients cannot encrypt, so encrypted channels have no client events.
    var takesClientEvents: Bool { kind == .private || kind == .presence }
}

/// Maps the channels of an app to topics.
///
/// A topic's name is a prefix followed by the channel's name. Channel names contain no slash, and every non-empty
/// prefix ends with one. So apps with different prefixes never share a topic.
package struct PusherNamespace: Equatable, Sendable {
    /// The start of the topic names of public channels; default `pusher/APP/`.
    package var publicPrefix: String
    /// The prefix for the topics of private and presence channels; default `$pusher/APP/`. Because of the `$`, a role
    /// that grants access to `#` does not include these topics.
    package var privatePrefix: String
    /// The prefix for the topics that carry events to a single user. Each signed-in user has one such topic.
    let userPrefix: String

    /// The maximum length of a channel name. Pusher's own limit is 164 characters, but Pusher's libraries accept 200,
    /// so Roost does too.
    private static let nameLimit = 200
    /// The maximum length of a prefix in bytes.
    package static let prefixLimit = TopicName.maximumLength - nameLimit
    /// The maximum length of a user id in bytes.
    static let userLimit = 128

    init(app: String) {
        publicPrefix = "pusher/\(app)/"
        privatePrefix = "$pusher/\(app)/"
        userPrefix = "$pusher/\(app)/users/"
    }

    /// The prefixes under which to look for the topics of all public, private and presence channels. No topic starts
    /// with two of them. Nil stands for the empty prefix.
    package var topicPrefixes: [TopicName?] {
        let prefixes: [TopicName] = [publicPrefix, privatePrefix].compactMap { try? TopicName($0).composed }.sorted()
        guard prefixes.count == 2 else { return [nil] }
        return prefixes[1].text.utf8.starts(with: prefixes[0].text.utf8) ? [prefixes[0]] : prefixes
    }

    /// Checks a channel name, and finds its topic.
    package func channel(_ name: String) throws(PusherError) -> PusherChannel {
        let kind = PusherChannel.Kind(of: name)
        if kind == .user { return try channel(ofUser: name.droppingBytes(of: kind.prefix)) }
        guard (1...Self.nameLimit).contains(name.utf8.count), name.utf8.allSatisfy(Self.isAllowed) else {
            throw .invalid("a channel name must have 1 to \(Self.nameLimit) characters of A-Z a-z 0-9 _ - = @ , . ;")
        }
        let prefix = kind == .public ? publicPrefix : privatePrefix
        return PusherChannel(name: name, kind: kind, topic: try Self.topic(prefix + name))
    }

    func channel(ofUser id: String) throws(PusherError) -> PusherChannel {
        guard (1...Self.userLimit).contains(id.utf8.count) else {
            throw .invalid("a user id must have 1 to \(Self.userLimit) bytes")
        }
        let name = PusherChannel.Kind.user.prefix + id
        return PusherChannel(name: name, kind: .user, topic: try Self.topic(userPrefix + id))
    }

    /// Returns the channel name that corresponds to one of this app's topics.
    func channelName(of topic: TopicName) -> String {
        if let user = user(of: topic) { return PusherChannel.Kind.user.prefix + user }
        return String(topic.unescaped.topicLevels.last ?? "")
    }

    /// If the topic belongs to a user's channel, returns that user's id. Otherwise returns nil.
    func user(of topic: TopicName) -> String? {
        topic.text.utf8.starts(with: userPrefix.utf8) ? topic.unescaped.droppingBytes(of: userPrefix) : nil
    }

    /// Returns the channel that corresponds to a topic. Returns nil for user channels and for topics outside this app.
    package func channel(of topic: TopicName) -> PusherChannel? {
        guard topic.text.hasPrefix(publicPrefix) || topic.text.hasPrefix(privatePrefix),
            let channel = try? channel(channelName(of: topic)), channel.topic == topic, channel.kind != .user
        else { return nil }
        return channel
    }

    private static func topic(_ text: String) throws(PusherError) -> TopicName {
        guard let topic = try? TopicName(escaping: text), !topic.isShortened else {
            throw .invalid("the name is too long after escaping: use fewer commas and other special characters")
        }
        return topic
    }

    private static func isAllowed(_ byte: UInt8) -> Bool {
        switch Unicode.Scalar(byte) {
        case "a"..."z", "A"..."Z", "0"..."9", "_", "-", "=", "@", ",", ".", ";": true
        default: false
        }
    }
}
