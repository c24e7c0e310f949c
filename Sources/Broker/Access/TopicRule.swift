import Model

/// Settings for new topics whose names match a filter. The first matching rule applies.
package struct TopicRule: Equatable, Sendable {
    package let filter: TopicFilter
    /// Whether a missing topic is created by the first publish or subscription; default false. The user needs
    /// permission to create the topic.
    package var isCreatedOnUse = false
    /// Where the topic stores its messages if it is created on first use. The default is on disk.
    package var durability = TopicDefinition.Durability.disk
    /// The retention to use if the creator specifies none; nil for the node's default.
    package var retention: Retention?
    /// The permission mask to use if the creator specifies none; nil for the node's default.
    package var permission: PermissionMask?
    /// The owner of a new topic; nil for the user who creates it or first uses it.
    package var owner: String?
    /// Whether every write to a table must name the row's readers; default false. Unlike the other settings, this one
    /// also applies to existing tables, and even if an earlier rule matches.
    package var requiresReaders = false

    package init(_ filter: TopicFilter) {
        self.filter = filter
    }

    /// The mask that this rule gives to a new topic. Without the rule, the topic would get `usual`.
    ///
    /// If the rule names only an owner and the node's default is private, other users get no more than that default.
    /// Otherwise a Centrifugo client could open the owner's topic by using it first. An application's group keeps its
    /// rights, because on a user's topic they apply only to clients with a signed grant.
    ///
    /// - Parameter groups: the groups of the new topic.
    func permission(replacing usual: PermissionMask, groups: [String], nodeDefault: PermissionMask) -> PermissionMask {
        if let permission { return permission }
        guard owner != nil, nodeDefault.isPrivate else { return usual }
        let group = groups.allSatisfy(\.isSystemGroup) ? usual.group : usual.group.intersection(nodeDefault.group)
        return PermissionMask(guest: usual.guest.intersection(nodeDefault.guest), owner: usual.owner, group: group)
    }
}
