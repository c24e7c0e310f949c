import Broker
import Model

/// A channel: its topic, and the options of its namespace.
struct CentrifugoChannel {
    let name: String
    let topic: TopicName
    let namespace: CentrifugoNamespace
    /// The users who may read the channel without a subscription token:
    ///
    /// - For a user-limited channel such as `chat#ann,bob`, the users in its name.
    /// - For any other personal channel, its user.
    /// - For a private channel, an empty list, because every user needs a token.
    /// - For other channels, nil, because the name does not restrict the users.
    private let users: [Substring]?
    /// Whether the topic belongs to a Pusher app.
    private let isReserved: Bool
    /// Whether the name looks like an ordinary topic name. It has no namespace (`news:`), no private prefix (such as
    /// `$`) and no list of users (`#ann,bob`).
    private let isPlain: Bool

    /// The maximum length of a name in bytes.
    private static let nameLimit = 255
    /// The replacement for a leading `$` when a channel name is converted to a topic name. The `$` cannot stay, because
    /// it marks system topics.
    private static let escapedDollar = "%24"
    /// The header that holds the channel's full name if the topic's name had to be shortened.
    private static let nameHeader = ":name"

    enum Operation {
        case subscribe, publish, history, presence
    }

    // Searches the name's bytes, not its characters, for `$`, `:` and `#`. If a combining mark follows one of these,
    // Swift treats the pair as one character, and a search by character would miss it.
    init(_ name: String, _ settings: CentrifugoSettings) throws(CentrifugoError) {
        let bytes = name.utf8[...]
        guard bytes.count <= Self.nameLimit, !bytes.starts(with: Self.escapedDollar.utf8),
            let topic = try? TopicName(escaping: Self.escapingDollar(in: name))
        else {
            throw CentrifugoError(
                .badRequest, "\"channel\" must have 1 to \(Self.nameLimit) bytes, and not start with %24")
        }
        let isPrivate = bytes.starts(with: settings.privatePrefix.utf8)
        let rest = bytes.dropFirst(isPrivate ? settings.privatePrefix.utf8.count : 0)
        let prefix = rest.firstIndex(of: UInt8(ascii: ":")).map { String(Substring(rest[..<$0])) } ?? ""
        guard let namespace = Self.namespace(named: prefix, settings) else {
            throw CentrifugoError(.unknownChannel, "the namespace \"\(prefix)\" is not configured")
        }
        (self.name, self.topic, self.namespace) = (name, topic, namespace)
        isReserved = settings.reservedPrefixes.contains { bytes.starts(with: $0.utf8) }
        if isPrivate {
            users = []
        } else if namespace.options.contains(.allowUserLimitedChannels),
            let mark = bytes.lastIndex(of: UInt8(ascii: "#"))
        {
            users = bytes[mark...].dropFirst().split(separator: UInt8(ascii: ",")).map { Substring($0) }
        } else if let personal = settings.personalPrefix?.utf8, bytes.starts(with: personal) {
            // The rest is one name, even if it contains `,` or `#`. An empty name would match anonymous clients.
            users = bytes.count > personal.count ? [Substring(bytes.dropFirst(personal.count))] : []
        } else {
            users = nil
        }
        isPlain = prefix.isEmpty && users == nil
    }

    private static func namespace(named name: String, _ settings: CentrifugoSettings) -> CentrifugoNamespace? {
        guard let namespaces = settings.namespaces else { return .unconfigured }
        // The lookup also accepts other Unicode spellings, whose topics would not count as restricted channels.
        guard let index = namespaces.index(forKey: name), namespaces.keys[index].utf8.elementsEqual(name.utf8)
        else { return nil }
        return namespaces.values[index]
    }

    static func escapingDollar(in name: String) -> String {
        name.utf8.first == UInt8(ascii: "$") ? escapedDollar + Substring(name.utf8.dropFirst()) : name
    }

    static func name(of topic: TopicName) -> String {
        let name = topic.unescaped
        guard name.utf8.starts(with: escapedDollar.utf8) else { return name }
        return "$" + Substring(name.utf8.dropFirst(escapedDollar.utf8.count))
    }

    static func name(of message: Message) -> String {
        message.header(nameHeader).map { String(decoding: $0, as: UTF8.self) } ?? name(of: message.topic)
    }

    /// Whether the channel's name and namespace allow an operation. An empty `user` is anonymous.
    func allows(_ operation: Operation, to user: String, isSubscribed: Bool) -> Bool {
        if isReserved { return false }
        if let users, !isSubscribed, operation != .publish {
            guard users.contains(where: { $0.utf8.elementsEqual(user.utf8) }) else { return false }
            if operation == .subscribe { return true }
        }
        typealias Option = CentrifugoNamespace.Option
        let (client, subscriber, anonymous): (Option, Option, Option) =
            switch operation {
            case .subscribe: (.subscribeForClient, .subscribeForClient, .subscribeForAnonymous)
            case .publish: (.publishForClient, .publishForSubscriber, .publishForAnonymous)
            case .history: (.historyForClient, .historyForSubscriber, .historyForAnonymous)
            case .presence: (.presenceForClient, .presenceForSubscriber, .presenceForAnonymous)
            }
        let options = namespace.options
        guard !user.isEmpty || options.contains(anonymous) else { return false }
        return options.contains(client) || isSubscribed && options.contains(subscriber)
    }

    /// Returns the settings for the channel's topic, which is created when the channel is first used.
    ///
    /// - Parameters:
    ///   - isOwnedByUser: whether the channel's first user becomes the topic's owner. An owner can lock out other
    ///     users, so pass true only if the user's role may create topics.
    ///   - isNamedByBackend: true if the application's backend chose the channel's name, in a token or through the
    ///     server API. False if a client chose it.
    func topicDefaults(isOwnedByUser: Bool, isNamedByBackend: Bool) -> TopicDefaults {
        var defaults = TopicDefaults()
        defaults.durability = namespace.history == nil ? .memory : .disk
        defaults.retention = namespace.history == .unlimited ? nil : namespace.history
        guard !isOwnedByUser else { return defaults }
        defaults.owner = CentrifugoSettings.serverUser
        // `.standard` lets everybody read the topic. Do not use it if a client chose a plain name, such as `orders`.
        // Another application may be about to use that name for a private topic. By creating the topic first, the
        // client could read that application's messages.
        if isNamedByBackend || !isPlain { defaults.permission = .standard }
        return defaults
    }

    /// Another topic that the client may mean by this name. See ``Command/Publish/twin``.
    func twin(_ settings: CentrifugoSettings) -> TopicName? {
        // Only plain channels share their names with ordinary topics. `a%23` is not a misspelling of the channel `a#`.
        guard isPlain, !topic.text.hasSameBytes(as: name), let literal = TopicName(anySpelling: name),
            (try? Self(Self.name(of: literal), settings))?.isPlain == true
        else { return nil }
        return literal
    }

    func publish(
        _ data: CentrifugoData?, headers: [MessageHeader], isFromBackend: Bool, _ settings: CentrifugoSettings
    ) throws(CentrifugoError) -> Command.Publish {
        guard let data else { throw CentrifugoError(.badRequest, "\"data\" is missing") }
        var publish = Command.Publish(topic: topic, payload: data.bytes, acknowledgement: settings.acknowledgement)
        publish.contentType = data.type
        publish.acceptsMemoryTopic = true
        publish.createsTopic = topicDefaults(isOwnedByUser: settings.usesRoles, isNamedByBackend: isFromBackend)
        publish.headers = headers
        if let twin = twin(settings) { publish.twin = twin }
        if topic.isShortened { publish.headers.append(MessageHeader(name: Self.nameHeader, value: Array(name.utf8))) }
        return publish
    }
}
