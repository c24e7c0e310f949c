import Model

/// An action that a user needs permission to perform on a topic.
package enum AccessAction: String, Sendable, CaseIterable {
    /// Subscribe and read history. Needs Read in the topic's permission mask.
    case read
    /// Publish. For a stream, the topic's permission mask must allow Execute. For a table, the mask must allow Create,
    /// Update or Delete, depending on what the message does to its row.
    case write
    /// Receive messages as a member of a queue group, or answer a topic's requests. This takes work away from other
    /// consumers, so read access is not enough.
    ///
    /// Two checks apply:
    /// - The topic's permission mask must allow both reading and publishing (see ``read`` and ``write``).
    /// - The user's roles must grant `read`, and either `consume` or `write`.
    case consume
    /// Create a topic. No permission mask applies, because the topic does not exist yet.
    case create
    /// Delete a topic or change its settings. The topic's permission mask must grant Delete.
    case manage
    /// View the metrics of the node and the cluster. The permission masks of topics do not apply.
    case monitor
}

/// One entry of a role: the actions that it allows, and the topics on which it allows them.
package struct Grant: Equatable, Sendable {
    package let actions: [AccessAction]
    package let filters: [TopicFilter]
    /// Filters with the placeholder `{sub}`, which stands for the user's name.
    package let personalFilters: [PersonalFilter]

    package init(_ actions: [AccessAction], on filters: [TopicFilter], personal: [PersonalFilter] = []) {
        self.actions = actions
        self.filters = filters
        personalFilters = personal
    }

    /// - Parameter isRestrictedChannel: whether the topic is one of the ``RestrictedChannels``.
    fileprivate func allows(
        _ action: AccessAction, _ name: TopicName, isRestrictedChannel: Bool, _ principal: Principal, role: String
    ) -> Bool {
        guard actions.contains(action) else { return false }
        if filters.contains(where: { isRestrictedChannel ? $0.matches(restricted: name) : $0.surelyMatches(name) }) {
            return true
        }
        guard !principal.isForeign || role == AccessPolicy.centrifugo else { return false }
        return personalFilters.contains {
            (!isRestrictedChannel || $0.startsWithLiteral) && $0.matches(name, for: principal)
        }
    }

    /// Whether this grant allows `monitor` on at least one topic.
    fileprivate var allowsMonitoring: Bool {
        actions.contains(.monitor) && !(filters.isEmpty && personalFilters.isEmpty)
    }

    /// Whether this grant allows `monitor` on `#` or on `$audit`. A grant for only some topics is not enough, because
    /// the audit log tells about all topics and users.
    fileprivate var allowsReadingAuditLog: Bool {
        actions.contains(.monitor) && filters.contains { $0 == .everything || $0.matches(TopicName.audit) }
    }
}

/// Decides who may do what, for every protocol.
///
/// An action must be allowed both by one of the user's roles and by the topic's permission mask. The mask has separate
/// rights for the topic's owner, for members of the topic's groups and for guests. The role `admin` passes both checks.
///
/// A token's `topics` claim adds further restrictions, which apply to admins too. With this claim, a user may create a
/// topic only if it matches the claim's `manage` list. To see metrics, the user needs `#` or `$monitor` in the claim's
/// `read` list.
///
/// Users with the `monitor` permission for `#` or `$audit` can read `$audit`. Nobody can write to that topic.
package struct AccessPolicy: Equatable, Sendable {
    /// The built-in role for administrators. It passes every check of roles and of permission masks.
    package static let admin = "admin"
    /// The role that Centrifugo clients get if the node has a Centrifugo configuration file. The role decides which RPC
    /// methods they may call.
    ///
    /// In a role's topic filters, `{sub}` stands for the user's name. For Centrifugo users, `{sub}` works only in this
    /// role. Their names come from another application (``Principal/isForeign``), so the node does not trust these
    /// names in other roles.
    package static let centrifugo = "centrifugo"

    /// The default roles. The role `user` can read, write, create and manage all topics except system topics and
    /// ``RestrictedChannels``. It can also read the system topic `$schedules`, which reports on schedules.
    package static let standard: AccessPolicy = {
        guard let schedules = try? TopicFilter("$schedules") else { preconditionFailure("$schedules is a filter") }
        return AccessPolicy(
            roles: [
                "user": [
                    Grant([.read, .write, .create, .manage], on: [.everything]),
                    Grant([.read], on: [schedules]),
                ]
            ])
    }()

    /// The grants of each role, by the role's name. `admin` needs no entry.
    package let roles: [String: [Grant]]
    /// The grants of all roles that have filters with `{sub}`.
    private let personalGrants: [Grant]
    /// Settings for new topics, chosen by the topic's name.
    package let topicRules: [TopicRule]
    /// The topic names that belong to Pusher apps and Centrifugo namespaces.
    package var reservations: [TopicReservation] = [] {
        didSet { maskedReservations = reservations.filter { $0.needsSignature && !$0.prefix.hasPrefix("$") } }
    }
    /// The reservations of private channels that a role for `#` includes, so that only a mask protects them.
    private var maskedReservations: [TopicReservation] = []
    /// The channels that a role for `#` does not include; nil if the node has no Centrifugo configuration file.
    package var restrictedChannels: RestrictedChannels?

    package init(roles: [String: [Grant]], topicRules: [TopicRule] = []) {
        self.roles = roles
        personalGrants = roles.sorted { $0.key < $1.key }.flatMap(\.value).filter { !$0.personalFilters.isEmpty }
        self.topicRules = topicRules
    }

    /// The first rule that matches the name of a new topic, or may match it if it is shortened; nil if there is none.
    func rule(for name: TopicName) -> TopicRule? {
        guard !topicRules.isEmpty, let escaped = EscapedName(name) else {
            return topicRules.first { $0.filter.matches(name) }
        }
        return topicRules.first { escaped.match($0.filter) != .no }
    }

    /// Refuses to create a topic with a shortened name if the missing part would decide who gets access. The topic
    /// could otherwise escape a rule that makes it private.
    func unclearRuleRefusal(for name: TopicName) -> Refusal? {
        guard !topicRules.isEmpty, let escaped = EscapedName(name) else { return nil }
        let candidates = topicRules.filter { escaped.match($0.filter) != .no }
        guard let first = candidates.first, escaped.match(first.filter) == .unknown,
            candidates.contains(where: { $0.permission != nil || $0.owner != nil })
        else { return nil }
        return .invalidMessage(
            "the topic's name was shortened, so the node cannot tell which topic rule applies; "
                + "use a name of at most \(TopicName.maximumLength) bytes after escaping")
    }

    /// Whether a private topic rule or a restricted channel includes the first name, but not the second.
    func protects(_ name: TopicName, butNot other: TopicName) -> Bool {
        if let own = rule(for: name), own.permission?.isPrivate == true, own != rule(for: other) { return true }
        guard let restrictedChannels else { return false }
        return restrictedChannels.contains(name, nil) && !restrictedChannels.contains(other, nil)
    }

    /// Whether any rule for this table sets ``TopicRule/requiresReaders``.
    func requiresReaders(in table: TopicName) -> Bool {
        guard topicRules.contains(where: \.requiresReaders) else { return false }
        let escaped = EscapedName(table)
        return topicRules.contains { rule in
            rule.requiresReaders && escaped.map { $0.match(rule.filter) != .no } ?? rule.filter.matches(table)
        }
    }

    /// Returns the reservation that covers the topic name; nil if there is none. If several cover it, the longest
    /// prefix wins.
    ///
    /// For admins, only the reservations of private channels apply. Otherwise, an admin who publishes first would open
    /// such a channel by accident.
    func reservation(of name: TopicName, for principal: Principal) -> TopicReservation? {
        guard !reservations.isEmpty else { return nil }
        // Normalize the name, because all its Unicode spellings refer to the same topic. For example, a name can be
        // spelled with the Kelvin sign instead of the letter K.
        let name = name.composed
        let longest = reservations.lazy.filter { $0.covers(name) }.max { $0.prefix.utf8.count < $1.prefix.utf8.count }
        return isAdmin(principal) && longest?.privatePermission == nil ? nil : longest
    }

    /// Predicts the definition that a topic will have once it is created. The node uses the prediction to check a
    /// subscriber's access to a topic that does not exist yet.
    ///
    /// Returns nil if no topic rule matches the name, or if the rule lacks an owner or a permission mask.
    func expectedDefinition(of name: TopicName, for principal: Principal) -> TopicDefinition? {
        guard let rule = rule(for: name), let owner = rule.owner, let permission = rule.permission else { return nil }
        return TopicCreation(
            name: name, kind: .stream, durability: rule.durability, owner: owner,
            groups: principal.groups(forTopicOf: owner),
            settings: TopicSettings(permission: permission)
        ).preview
    }

    /// Returns the definition that a reserved topic gets when its Pusher or Centrifugo application creates it. Returns
    /// nil if no reservation applies (see ``reservation(of:for:)``).
    func expectedChannel(_ name: TopicName, for principal: Principal, nodeDefault: PermissionMask) -> TopicDefinition? {
        guard let reservation = reservation(of: name, for: principal) else { return nil }
        let (rule, groups, usual) = (rule(for: name), [reservation.owner], reservation.channelPermission)
        let mask = rule?.permission(replacing: usual, groups: groups, nodeDefault: nodeDefault) ?? usual
        return TopicCreation(
            name: name, kind: .stream, durability: .disk, owner: rule?.owner ?? reservation.owner, groups: groups,
            settings: TopicSettings(permission: mask)
        ).preview
    }

    /// The reason why `principal` may not perform `action`; nil if it may. Pass nil for `topic` if the topic does not
    /// exist.
    package func refusal(
        of action: AccessAction, on name: TopicName, _ topic: TopicDefinition?, for principal: Principal
    ) -> Refusal? {
        if principal.hasGrant(to: action, name), topic?.allows(action, principal) ?? true { return nil }
        if isDelegated(action, name, topic, principal) { return nil }
        return refusalByRoles(of: action, on: name, topic, for: principal)
    }

    /// Whether ``Principal/delegatedRights`` allow the action.
    private func isDelegated(
        _ action: AccessAction, _ name: TopicName, _ topic: TopicDefinition?, _ principal: Principal
    ) -> Bool {
        guard principal.delegatedRights.allows(action), !name.isSystem, principal.isWithinClaim(action, name) else {
            return false
        }
        if let topic, !topic.allowsDelegated(action) || predatesPrivateChannel(topic) { return false }
        // A grant means that the application's backend has admitted the client to this very topic.
        return principal.hasGrant(to: .read, name) || !isPersonal(action, on: name)
    }

    /// Whether a role ties this action, or reading, to a user's name, as in `read: ["user/{sub}/#"]`. Centrifugo's
    /// options for channels without a namespace must not open such topics to all users. Reserved names are never
    /// personal, because they belong to the application.
    private func isPersonal(_ action: AccessAction, on name: TopicName) -> Bool {
        guard !personalGrants.isEmpty else { return false }
        let name = name.composed
        if reservations.contains(where: { $0.covers(name) }) { return false }
        return personalGrants.contains { grant in
            (grant.actions.contains(action) || grant.actions.contains(.read))
                && grant.personalFilters.contains { $0.setsAside(name) }
        }
    }

    /// Like ``refusal(of:on:_:for:)``, but ignores ``Principal/grants`` and ``Principal/delegatedRights``.
    private func refusalByRoles(
        of action: AccessAction, on name: TopicName, _ topic: TopicDefinition?, for principal: Principal
    ) -> Refusal? {
        guard principal.isWithinClaim(action, name) else { return refusal(action, name.text, principal) }
        // Not even an admin may write to the audit log. Otherwise, its entries could be forged.
        if action == .write, name == .audit { return .permissionDenied(action: action.rawValue, topic: name.text) }
        if isAdmin(principal) { return nil }
        let changesSystem =
            switch action {
            case .read, .consume, .monitor: false
            case .write, .create, .manage: name.isSystem
            }
        guard !changesSystem, isGranted(action, name, topic, principal), topic?.allows(action, principal) ?? true else {
            return refusal(action, name.text, principal)
        }
        if let topic, predatesPrivateChannel(topic) { return refusal(action, name.text, principal) }
        return nil
    }

    /// Whether the topic was created before its name was reserved for a private channel. If so, its mask cannot be
    /// trusted, because any user may have chosen it.
    private func predatesPrivateChannel(_ topic: TopicDefinition) -> Bool {
        guard !maskedReservations.isEmpty else { return false }
        let name = topic.name.composed
        return maskedReservations.contains { $0.covers(name) && !topic.hasGroup($0.owner) }
    }

    /// The reason why `principal`, who may manage a topic, may not set its permission mask; nil if it may.
    ///
    /// The right Delete allows both deleting rows and managing the topic. It must not let users give themselves Read.
    /// And a token must not open a topic that its roles or its `topics` claim do not let it read.
    func maskChangeRefusal(of topic: TopicDefinition, for principal: Principal) -> Refusal? {
        let isReadingOwner = topic.isOwned(by: principal) && isGranted(.read, topic.name, topic, principal)
        if isReadingOwner || isAdmin(principal), principal.isWithinClaim(.read, topic.name) { return nil }
        guard refusal(of: .read, on: topic.name, topic, for: principal) != nil else { return nil }
        if principal.isAnonymous { return .authenticationRequired }
        return .permissionDenied(action: "set the mask (this needs the right to read)", topic: topic.name.text)
    }

    /// Explains to operators why `principal` may not perform `action`. If the principal lacks a suitable role, the text
    /// lists roles that would allow the action. Returns nil if the action is allowed.
    func obstacle(
        to action: AccessAction, _ name: TopicName, _ topic: TopicDefinition, for principal: Principal
    ) -> String? {
        guard refusal(of: action, on: name, topic, for: principal) != nil else { return nil }
        guard principal.isWithinClaim(action, name) else {
            return "the \"topics\" claim of its token does not let it \(action.rawValue) the topic"
        }
        guard isGranted(action, name, topic, principal) else {
            let granting = roles.keys.filter { role in
                isGranted(action, name, topic, Principal(user: principal.user, groups: principal.groups, roles: [role]))
            }
            let own = principal.roles.joined(separator: ", ")
            let names = (granting.sorted().prefix(5) + [Self.admin]).joined(separator: " or ")
            return (own.isEmpty ? "it has no role" : "it has only the roles \(own)")
                + "; to \(action.rawValue) the topic, it needs the role \(names)"
        }
        if predatesPrivateChannel(topic) { return "the topic's name now belongs to a private channel" }
        let owner = topic.owner.isEmpty ? "nobody" : topic.owner
        return "the topic's permission (\(topic.settings.permission.rawValue), owner \(owner)) does not let it "
            + "\(action.rawValue) the topic"
    }

    /// Returns the error to send when a client tries to use a topic that does not exist.
    ///
    /// A client that may use or create the topic is told that it is missing. All other clients get a permission error,
    /// so they cannot probe which topics exist.
    package func refusalOfMissing(_ name: TopicName, _ action: AccessAction, for principal: Principal) -> Refusal {
        guard let refusal = self.refusal(of: action, on: name, nil, for: principal),
            self.refusal(of: .create, on: name, nil, for: principal) != nil
        else { return .topicUnknown(name) }
        return refusal
    }

    /// The reason why `principal` may not subscribe to a wildcard; nil if it may.
    ///
    /// A role must grant `read`, but it does not matter on which topics. Access to each matching topic is checked
    /// separately.
    package func wildcardRefusal(_ filter: TopicFilter, for principal: Principal) -> Refusal? {
        let hasGrant = grants(of: principal).contains { $0.actions.contains(.read) }
        return isAdmin(principal) || hasGrant ? nil : refusal(.read, filter.text, principal)
    }

    /// Whether `principal` must not learn that somebody else has subscribed to a wildcard. For example, a subscription
    /// to `user/ann/#` shows that Ann is online.
    ///
    /// The answer depends on the roles, the token and the topic rules, but not on which topics exist.
    func hidesSubscribers(of filter: TopicFilter, from principal: Principal) -> Bool {
        guard filter.hasWildcard else { return false }
        if isAdmin(principal), principal.narrowing == nil { return false }
        guard let name = Interests.announced(filter).exampleName else { return true }
        if refusal(of: .read, on: name, expectedDefinition(of: name, for: principal), for: principal) != nil {
            return true
        }
        if reservation(of: name, for: principal) != nil { return true }
        // A subscription to `#` points to nobody in particular.
        guard filter != .everything else { return false }
        return topicRules.contains { (rule: TopicRule) -> Bool in
            guard rule.permission?.isPrivate == true, rule.owner != principal.user else { return false }
            return rule.filter.matches(name) || filter.covers(rule.filter)
        }
    }

    /// Checks whether `principal` may join a group whose filter has a wildcard. Returns nil if so, or else the refusal.
    ///
    /// The principal's roles must grant `read`, and either `consume` or `write`. A grant for any topic is enough here,
    /// because access to each matching topic is checked separately.
    func wildcardGroupRefusal(_ filter: TopicFilter, for principal: Principal) -> Refusal? {
        let hasGrant = grants(of: principal).contains { $0.actions.contains(.consume) || $0.actions.contains(.write) }
        guard isAdmin(principal) || hasGrant else { return refusal(.consume, filter.text, principal) }
        return wildcardRefusal(filter, for: principal)
    }

    /// The reason why `principal` may not see the metrics of the node and the cluster; nil if it may.
    ///
    /// A role must grant `monitor`; it does not matter on which topics. If the token has a `topics` claim, the claim's
    /// `read` list must also contain `#` or `$monitor`.
    package func monitoringRefusal(for principal: Principal) -> Refusal? {
        let isNarrowed = principal.narrowing.map { claim in
            !claim.read.contains { $0 == .everything || $0.text == "$monitor" }
        }
        let hasGrant = isAdmin(principal) || grants(of: principal).contains { $0.allowsMonitoring }
        return hasGrant && isNarrowed != true ? nil : refusal(.monitor, "$monitor", principal)
    }

    /// Returns the reason why a principal may not send a request to a topic's responders; nil if it may.
    ///
    /// A request normally needs the same permission as publishing. On a system topic, the principal needs no role. It
    /// is enough that the topic's permission mask and the token's `topics` claim both allow publishing. This is safe
    /// because only admins can create system topics. Dead-letter topics always need a role, because users cause them
    /// and choose their permissions.
    package func requestRefusal(
        on name: TopicName, _ topic: TopicDefinition, for principal: Principal
    ) -> Refusal? {
        let needsNoRole = name.isSystem && name.deadLetterSource == nil
        if needsNoRole, principal.isWithinClaim(.write, name), topic.allows(.write, principal) { return nil }
        if principal.hasGrant(to: .write, name), topic.allows(.write, principal) { return nil }
        return refusalByRoles(of: .write, on: name, topic, for: principal)
    }

    /// Returns the rights (Create, Update, Delete) that a principal has on a table's rows. The caller must check
    /// separately that the principal may write to the table.
    package func rowRights(on table: TopicDefinition, for principal: Principal) -> PermissionMask.Rights {
        isAdmin(principal)
            ? TopicDefinition.rowRights : table.rights(of: principal).intersection(TopicDefinition.rowRights)
    }

    package func isAdmin(_ principal: Principal) -> Bool { principal.roles.contains(Self.admin) }

    func classes(of principal: Principal, in topic: TopicDefinition) -> UserClasses {
        isAdmin(principal) ? .admin : topic.classes(of: principal)
    }

    private func isGranted(
        _ action: AccessAction, _ name: TopicName, _ topic: TopicDefinition?, _ principal: Principal
    ) -> Bool {
        Self.holds(action, on: name) { action, name in
            if name == .audit {
                return action == .read && grants(of: principal).contains { $0.allowsReadingAuditLog }
            }
            let isRestrictedChannel = restrictedChannels?.contains(name, topic) ?? false
            return principal.roles.contains { role in
                roles[role, default: []].contains {
                    $0.allows(action, name, isRestrictedChannel: isRestrictedChannel, principal, role: role)
                }
            }
        }
    }

    /// Whether an action is allowed on a topic.
    ///
    /// Normally, the user must have been granted that action on that topic. There are two exceptions:
    /// - To consume, the user needs two grants: `read`, and one of `consume` and `write`.
    /// - A user who may read or consume a topic may do the same with its dead-letter topic.
    ///
    /// - Parameter isNamed: whether the user's roles or token explicitly grant an action on a topic.
    fileprivate static func holds(
        _ action: AccessAction, on name: TopicName, _ isNamed: (AccessAction, TopicName) -> Bool
    ) -> Bool {
        func isAllowed(on name: TopicName) -> Bool {
            guard action == .consume else { return isNamed(action, name) }
            return isNamed(.read, name) && (isNamed(.consume, name) || isNamed(.write, name))
        }
        if isAllowed(on: name) { return true }
        guard action == .read || action == .consume, let source = name.deadLetterSource else { return false }
        return isAllowed(on: source)
    }

    private func grants(of principal: Principal) -> [Grant] { principal.roles.flatMap { roles[$0] ?? [] } }

    private func refusal(_ action: AccessAction, _ topic: String, _ principal: Principal) -> Refusal {
        principal.isAnonymous ? .authenticationRequired : .permissionDenied(action: action.rawValue, topic: topic)
    }
}

extension Principal {
    /// The account that pays for this principal's writes; nil for an admin, whom no share of the disk limits.
    package func diskAccount(for purpose: DiskAccount.Purpose) -> DiskAccount? {
        roles.contains(AccessPolicy.admin) ? nil : DiskAccount(purpose, user: user, isForeign: isForeign)
    }

    /// Returns the user groups for a new topic that this principal creates for `owner`.
    ///
    /// Normally, the topic gets the creator's groups. But if the owner is another user, the topic gets only the groups
    /// whose names start with `$`. Applications such as Pusher need the `$` groups to access their channels. The other
    /// groups are left out because the owner cannot see who is in them, and could give rights to strangers by mistake.
    ///
    /// If an anonymous client creates a topic for itself, the topic also gets ``TopicDefinition/anonymousGroup``.
    /// Anonymous admins are an exception, because every client is such an admin while authentication is off. Without
    /// the exception, their topics would still belong to all anonymous clients after authentication is switched on.
    func groups(forTopicOf owner: String) -> [String] {
        let groups = groups.filter { $0 != TopicDefinition.anonymousGroup }
        guard owner == user else { return groups.filter(\.isSystemGroup) }
        let isForAnonymous = isAnonymous && !isForeign && !roles.contains(AccessPolicy.admin)
        return isForAnonymous ? groups + [TopicDefinition.anonymousGroup] : groups
    }

    /// Whether the token's `topics` claim allows the action. True if the token has no such claim.
    package func isWithinClaim(_ action: AccessAction, _ name: TopicName) -> Bool {
        guard let claim = narrowing else { return true }
        return AccessPolicy.holds(action, on: name) { action, name in
            let filters =
                switch action {
                case .read, .monitor: claim.read
                case .write: claim.write
                case .consume: claim.consume
                case .create, .manage: claim.manage
                }
            return filters.contains { $0.surelyMatches(name) }
        }
    }

    /// Whether ``Principal/grants`` allows the action. No grant applies to the audit log.
    func hasGrant(to action: AccessAction, _ name: TopicName) -> Bool {
        !grants.isEmpty && name != .audit && grants[name]?.allows(action) == true
    }
}

extension String {
    /// Whether this is the name of a group that the node gives out, and that no token can claim.
    var isSystemGroup: Bool { utf8.first == UInt8(ascii: "$") }
}

extension TopicRights {
    fileprivate func allows(_ action: AccessAction) -> Bool {
        switch action {
        case .read: contains(.read)
        case .write: contains(.write)
        case .create: contains(.create)
        case .consume, .manage, .monitor: false
        }
    }
}

extension TopicDefinition {
    /// A special user group that marks a topic as owned by all anonymous clients. It matters only if the topic's
    /// `owner` is empty. If such a topic lists this group, every anonymous client counts as its owner. Otherwise nobody
    /// does.
    ///
    /// No user is a member of this group, even if the user's token lists it.
    fileprivate static let anonymousGroup = "$anonymous"

    /// The rights that apply to rows.
    fileprivate static let rowRights: PermissionMask.Rights = [.create, .update, .delete]

    /// Whether the topic's permission mask lets this principal perform the action.
    fileprivate func allows(_ action: AccessAction, _ principal: Principal) -> Bool {
        switch action {
        case .read: rights(of: principal).contains(.read)
        case .write where kind == .table: !rights(of: principal).isDisjoint(with: Self.rowRights)
        case .write: rights(of: principal).contains(.execute)
        // Consuming normally needs write access too. System topics are exempt, because their permission mask never
        // allows publishing.
        case .consume: allows(.read, principal) && (name.isSystem || allows(.write, principal))
        case .manage: rights(of: principal).contains(.delete)
        case .create, .monitor: true
        }
    }

    /// Whether the topic's permission mask allows the action for a client with ``Principal/delegatedRights``, such as a
    /// Centrifugo client.
    ///
    /// Such a client always counts as a guest, even if its user has the same name as the topic's owner.
    fileprivate func allowsDelegated(_ action: AccessAction) -> Bool {
        let needed: PermissionMask.Rights = action == .read ? .read : .execute
        return kind == .stream && settings.permission.guest.contains(needed)
    }

    /// Returns the rights that the topic's permission mask gives to `principal`, whatever its roles.
    fileprivate func rights(of principal: Principal) -> PermissionMask.Rights {
        classes(of: principal).rights(under: settings.permission)
    }

    /// Whether the principal owns the topic, and whether it is in one of the topic's groups.
    fileprivate func classes(of principal: Principal) -> UserClasses {
        var classes: UserClasses = isOwned(by: principal) ? .owner : []
        if principal.groups.contains(where: { admits(principal, through: $0) }) { classes.insert(.group) }
        return classes
    }

    /// Whether one of the principal's groups gives it the group rights.
    ///
    /// Anybody can be in an application's group, such as `$pusher`, even without a token. And a user's topic can get
    /// that group without its owner's consent, for example in a merge. So the group counts only on the application's
    /// own topics, or if the application's backend has admitted the principal to this topic.
    private func admits(_ principal: Principal, through group: String) -> Bool {
        guard hasGroup(group), !group.hasSameBytes(as: Self.anonymousGroup) else { return false }
        return !group.isSystemGroup || hasOwner(group) || principal.grants[name]?.contains(.signed) == true
    }

    fileprivate func isOwned(by principal: Principal) -> Bool {
        hasOwner(principal.user) && !principal.isForeign
            && (!principal.isAnonymous || hasGroup(Self.anonymousGroup))
    }
}
