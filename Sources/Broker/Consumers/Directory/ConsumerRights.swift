import Model

/// The roles, groups and `topics` claim of a client that opens a consumer.
///
/// The tokens of one user can have different rights. A consumer remembers the rights of its last holder, so that a
/// weaker token cannot read, take over or discard it. The rights stay encoded, because a client that reconnects nearly
/// always has the same ones.
struct ConsumerRights: Equatable, Sendable {
    let encoded: [UInt8]

    /// Whether these rights allow everything that `other` allows with consumers. Roles and groups are compared by name.
    func includes(_ other: ConsumerRights) -> Bool {
        if self == other { return true }
        guard let own = principal(), let other = other.principal() else { return false }
        return own.hasRoles(of: other) && own.hasGroups(of: other)
            && [.read, .write, .consume].allSatisfy { own.hasClaim(of: other, to: $0) }
    }

    /// Whether these rights allow everything that `other` allows, and more.
    func exceeds(_ other: ConsumerRights) -> Bool { includes(other) && !other.includes(self) }

    /// Whether a client with these rights may resume, take over or discard a consumer.
    ///
    /// It may if it has all rights of the last holder. Otherwise, it must have the rights that the consumer's
    /// subscriptions and will need. That check uses the stored subscriptions, so it fails if there are none.
    func allowsOpening(_ record: ConsumerRecord, under access: AccessPolicy) -> Bool {
        // Records of earlier builds contain no rights.
        guard let rights = record.rights, !includes(rights) else { return true }
        guard let own = principal(user: record.account), let holder = rights.principal(), own.hasGroups(of: holder),
            let subscriptions = ConsumerProgress.subscriptions(
                in: record.snapshot.progress, atMost: ConsumerLimits.checkedSubscriptions), !subscriptions.isEmpty
        else { return false }
        func allows(_ action: AccessAction, _ filters: [TopicFilter]) -> Bool {
            (own.hasRoles(of: holder) || filters.allSatisfy { access.roles(of: own, allow: action, on: $0) })
                && (own.hasClaim(of: holder, to: action) || own.claim(allows: action, on: filters))
        }
        return allows(.read, subscriptions.map(\.id.filter))
            && allows(.consume, subscriptions.filter { $0.id.group != nil }.map(\.id.filter))
            && allows(.write, record.will.map { [TopicFilter($0.draft.topic)] } ?? [])
    }

    /// The key of the separate consumer that a client gets if it may not open the consumer `key`. Only clients with
    /// exactly these rights use it. Returns nil if `key` belongs to a group, or is already such a key.
    func separateKey(for key: ConsumerKey) -> ConsumerKey? {
        // This byte never occurs in UTF-8, so no client can choose the resulting name.
        let separator: UInt8 = 0xFF
        guard case .exclusive(let user, let name) = key, !name.contains(separator) else { return nil }
        return .exclusive(user: user, name: name + [separator] + base64URLEncode(sha256(encoded)).utf8.prefix(22))
    }
}

// MARK: Encoding

extension ConsumerRights {
    init(of principal: Principal) {
        var writer = ByteWriter()
        // An identity provider may list the same items in a different order in each token.
        func write(_ texts: [String]) {
            writer.list(texts.sorted { $0.utf8.lexicographicallyPrecedes($1.utf8) }) { $0.string($1) }
        }
        write(principal.groups)
        write(principal.roles)
        if let claim = principal.narrowing {
            for filters in [claim.read, claim.write, claim.consume] { write(filters.map(\.text)) }
        }
        encoded = writer.bytes
    }

    /// Returns nil if the bytes are damaged.
    private func principal(user: String = "") -> Principal? {
        var reader = ByteReader(encoded)
        func names() throws -> [String] { try reader.listIndices().map { _ in try reader.string() } }
        func filters() throws -> [TopicFilter] { try reader.listIndices().map { _ in try reader.topicFilter() } }
        return try? Principal(
            user: user, groups: names(), roles: names(),
            narrowing: reader.isAtEnd
                ? nil : TopicNarrowing(read: filters(), write: filters(), manage: [], consume: filters()))
    }
}

// MARK: Comparing

extension Principal {
    private var isAdmin: Bool { roles.contains(AccessPolicy.admin) }

    fileprivate func hasRoles(of other: Principal) -> Bool { isAdmin || Set(other.roles).isSubset(of: roles) }

    fileprivate func hasGroups(of other: Principal) -> Bool { isAdmin || Set(other.groups).isSubset(of: groups) }

    /// Whether the `topics` claim allows an action wherever the claim of `other` does.
    fileprivate func hasClaim(of other: Principal, to action: AccessAction) -> Bool {
        other.claimedFilters(action).map { claim(allows: action, on: $0) } ?? (narrowing == nil)
    }

    /// Whether the `topics` claim allows an action on all topics that match the filters.
    fileprivate func claim(allows action: AccessAction, on filters: [TopicFilter]) -> Bool {
        guard let claimed = claimedFilters(action) else { return true }
        let tree = FilterTree(claimed)
        let wildcards = claimed.filter { $0.exact == nil }
        return filters.allSatisfy { filter in
            if let name = filter.exact { return tree.hasMatch(for: name) }
            return tree[filter] != nil || wildcards.contains { $0.covers(filter) }
        }
    }

    /// The claim's filters for `read`, `write` or `consume`; nil if there is no claim.
    private func claimedFilters(_ action: AccessAction) -> [TopicFilter]? {
        narrowing.map { action == .read ? $0.read : action == .write ? $0.write : $0.consume + $0.write }
    }
}

extension AccessPolicy {
    /// Whether a principal's roles allow an action on all topics that match a filter.
    fileprivate func roles(of principal: Principal, allow action: AccessAction, on filter: TopicFilter) -> Bool {
        if let name = filter.exact {
            return refusal(of: action, on: name, nil, for: Principal(user: principal.user, roles: principal.roles))
                == nil
        }
        return principal.roles.flatMap { roles[$0] ?? [] }.contains { grant in
            grant.actions.contains { $0 == action || (action == .consume && $0 == .write) }
                && grant.filters.contains { $0.covers(filter) }
        }
    }
}
