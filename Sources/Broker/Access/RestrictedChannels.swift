import Model

/// The topics of the Centrifugo channels that are not open to all of the application's users, such as personal
/// channels.
///
/// Roles treat these topics like system topics: a filter that starts with a wildcard does not include them. Otherwise,
/// the role `user` could read them through any other protocol. The name is enough to restrict a topic, so it does not
/// matter who created it, or when.
///
/// The application's topics are also restricted if their namespace is no longer configured, because the node cannot
/// tell whether it was open.
package struct RestrictedChannels: Equatable, Sendable {
    /// In a role, this filter stands for all restricted channels. `$centrifugo/chat` stands for those whose names
    /// start with `chat:`.
    fileprivate static let roleFilter = "$centrifugo"
    /// The `#` in a channel such as `dialog#ann,bob`, as it appears in the topic's name.
    private static let userListMark = Array("%23".utf8)

    private let prefixes: [[UInt8]]
    private let userLimitedNamespaces: [[UInt8]]
    private let namespaces: [[UInt8]]
    private let application: String

    /// - Parameters:
    ///   - prefixes: all channels with these prefixes are restricted. An empty prefix is ignored, because it would
    ///     include every topic.
    ///   - userLimitedNamespaces: in these namespaces, the channels with `#` in their names are restricted. An empty
    ///     name stands for the channels without a namespace.
    ///   - namespaces: the names of all configured namespaces.
    ///   - application: the user, or user group, that the application's topics belong to.
    package init(prefixes: [String], userLimitedNamespaces: [String], namespaces: [String], application: String) {
        self.namespaces = namespaces.flatMap(TopicName.escapedSpellings)
        self.application = application
        self.prefixes = prefixes.filter { !$0.isEmpty }.flatMap(TopicName.escapedSpellings)
        self.userLimitedNamespaces = userLimitedNamespaces.flatMap(TopicName.escapedSpellings)
    }

    /// Whether a filter of a role is meant for restricted channels, but has a wildcard or too many levels.
    package static func isMalformed(roleFilter text: String) -> Bool {
        let levels = text.topicLevels
        guard levels.count > 1, levels[0] == roleFilter else { return false }
        return levels.count > 2 || levels[1] == "#" || levels[1] == "+"
    }

    /// - Parameter topic: the definition of the topic or of its dead letters; nil if it does not exist.
    func contains(_ name: TopicName, _ topic: TopicDefinition?) -> Bool {
        guard !name.isSystem else { return false }
        var text = name.composed.text
        return text.withUTF8 { bytes in
            if prefixes.contains(where: { bytes.starts(with: $0) }) { return true }
            let namespace = bytes[..<(bytes.firstIndex(of: UInt8(ascii: ":")) ?? 0)]
            if !namespace.isEmpty, !namespaces.contains(where: { $0.elementsEqual(namespace) }), let topic {
                return topic.hasOwner(application) || topic.hasGroup(application)
            }
            guard bytes.contains(UInt8(ascii: "%")) else { return false }
            guard userLimitedNamespaces.contains(where: { $0.elementsEqual(namespace) }) else { return false }
            // A shortened name may have lost its list of users.
            return name.mayHideLevels || bytes.indices.contains { bytes[$0...].starts(with: Self.userListMark) }
        }
    }
}

extension TopicFilter {
    /// Whether this filter of a role includes a topic that is one of the ``RestrictedChannels``.
    func matches(restricted name: TopicName) -> Bool {
        let levels = text.topicLevels
        guard levels[0] == RestrictedChannels.roleFilter else {
            return levels[0] != "#" && levels[0] != "+" && surelyMatches(name)
        }
        return levels.count == 1 || levels.count == 2 && name.composed.text.utf8.starts(with: "\(levels[1]):".utf8)
    }
}
