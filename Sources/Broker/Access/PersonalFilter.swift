import Model

/// A topic filter in a role, in which the level `{sub}` stands for the user's name. Example: `user/{sub}/#`.
package struct PersonalFilter: Equatable, Sendable {
    private static let placeholder = "{sub}"

    private let levels: [Substring]
    /// The filter with `+` in place of `{sub}`.
    private let anyUser: TopicFilter
    /// False if the first level is a wildcard or `{sub}`. Such a filter matches no system topics.
    let startsWithLiteral: Bool

    /// Parses a filter. Returns nil if no level of `text` is the placeholder `{sub}`.
    ///
    /// - Throws: an error if the text is not a valid filter after the placeholder is replaced with a name.
    package init?(_ text: String) throws(TopicNameError) {
        let levels = text.topicLevels
        guard levels.contains(Substring(Self.placeholder)) else { return nil }
        anyUser = try TopicFilter(levels.map { $0 == Self.placeholder ? "+" : $0 }.joined(separator: "/"))
        self.levels = levels
        startsWithLiteral = levels[0] != "+" && levels[0] != Self.placeholder
    }

    /// The filter as written in the configuration.
    package var text: String { levels.joined(separator: "/") }

    /// Whether the filter matches a topic for this user. `{sub}` matches a single level that equals the user's name.
    /// The user's name is never treated as a pattern, so a user named `ann/#` gains no extra access.
    func matches(_ name: TopicName, for principal: Principal) -> Bool {
        guard !principal.isAnonymous, !principal.user.isEmpty, startsWithLiteral || !name.isSystem else { return false }
        let given = name.text.topicLevels
        for (index, level) in levels.enumerated() {
            if level == "#" { return true }
            guard index < given.count else { return false }
            let wanted = level == Self.placeholder ? Self.level(ofUser: principal.user) : level
            guard level == "+" || wanted.utf8.elementsEqual(given[index].utf8) else { return false }
        }
        return given.count == levels.count && !name.mayHideLevels
    }

    /// Whether the filter sets this topic aside for one user or another. Any Unicode spelling of the name counts, and
    /// so does a shortened name that might match. The filter `{sub}/#` sets aside only names with several levels,
    /// because it would otherwise include every topic.
    func setsAside(_ name: TopicName) -> Bool {
        if !startsWithLiteral, levels.last == "#", !name.text.utf8.contains(UInt8(ascii: "/")), !name.mayHideLevels {
            return false
        }
        return EscapedName(name).map { $0.match(anyUser) != .no } ?? anyUser.matches(name)
    }

    /// The level that `{sub}` stands for. A name with a percent sign is escaped like a topic name. Otherwise, the user
    /// `a%2Cb` would get the topics of `a,b`.
    private static func level(ofUser user: String) -> Substring {
        guard user.utf8.contains(UInt8(ascii: "%")), let escaped = try? TopicName(escaping: user) else {
            return user[...]
        }
        return escaped.text[...]
    }
}
