import Model

/// The `topics` claim in the token of a client that opens a consumer.
///
/// A user can give a less trusted device a token with a restrictive `topics` claim. That device must not be able to
/// read, take over or discard the user's other consumers. To enforce this, each consumer remembers the claim of the
/// last connection that held it.
///
/// The user's roles and groups are deliberately left out. Otherwise, removing a role would lock all of the user's
/// clients out of their consumers.
///
/// The claim is kept in encoded form. A client that reconnects nearly always has the same claim, so comparing the bytes
/// is usually enough.
package struct ConsumerRights: Equatable, Sendable {
    /// The token's `topics` claim in encoded form; empty if the token has none.
    let encoded: [UInt8]

    /// Whether these rights allow everything that `other` allows. Only `read`, `write` and `consume` are compared.
    func includes(_ other: ConsumerRights) -> Bool {
        if self == other || encoded.isEmpty { return true }
        guard let own = claim(), let other = other.claim() else { return false }
        return [.read, .write, .consume].allSatisfy { own.allows($0, on: other.filters(for: $0)) }
    }

    /// Whether these rights allow everything that `other` allows, and more.
    func exceeds(_ other: ConsumerRights) -> Bool { includes(other) && !other.includes(self) }

    /// Whether a client with these rights may resume, take over or discard a consumer.
    ///
    /// A client may do so if it has all the rights that the consumer's last connection had. A client with fewer rights
    /// may do so only if both of these are true:
    /// - The consumer has at least one subscription.
    /// - The client has permission for all of the consumer's subscriptions, and for its last-will message.
    func allowsOpening(_ record: ConsumerRecord) -> Bool {
        // Allow a client that has all the rights stored in the record. Also allow any client if the record comes from
        // an older version of Roost, which stored no rights.
        guard let rights = record.rights, !includes(rights) else { return true }
        guard let own = claim(),
            let subscriptions = ProgressDecoder.subscriptions(
                in: record.snapshot.progress, atMost: ConsumerLimits.checkedSubscriptions), !subscriptions.isEmpty
        else { return false }
        let holder = rights.claim()
        func allows(_ action: AccessAction, _ filters: [TopicFilter]) -> Bool {
            if let holder, own.allows(action, on: holder.filters(for: action)) { return true }
            return own.allows(action, on: filters)
        }
        return allows(.read, subscriptions.map(\.id.filter))
            && allows(.consume, subscriptions.filter { $0.id.group != nil }.map(\.id.filter))
            && allows(.write, record.will.map { [TopicFilter($0.draft.topic)] } ?? [])
    }

    /// Returns the key of a substitute for the consumer `key`. A client gets the substitute if its rights are not
    /// enough to open the original. Clients with different rights get different substitutes.
    ///
    /// Returns nil if `key` belongs to a group, or already belongs to a substitute.
    func separateKey(for key: ConsumerKey) -> ConsumerKey? {
        // This byte never occurs in UTF-8. So the name built below cannot equal a name that a client has chosen.
        let separator: UInt8 = 0xFF
        guard case .exclusive(let user, let name) = key, !name.contains(separator) else { return nil }
        let digest = encoded.isEmpty ? Self.digestWithoutClaim : Self.digest(of: encoded)
        return .exclusive(user: user, name: name + [separator] + digest)
    }

    /// Most tokens have no `topics` claim, and the digest is needed whenever a consumer opens.
    private static let digestWithoutClaim = digest(of: [])

    private static func digest(of claim: [UInt8]) -> [UInt8] { Array(base64URLEncode(sha256(claim)).utf8.prefix(22)) }
}

// MARK: Encoding

extension ConsumerRights {
    init(of principal: Principal) {
        var writer = ByteWriter(reservingCapacity: 0)
        for filters in principal.narrowing.map({ [$0.read, $0.write, $0.consume] }) ?? [] {
            // Sort the filters, because an identity provider may list them in a different order in each token.
            writer.list(filters.sorted()) { $0.string($1.text) }
        }
        encoded = writer.bytes
    }

    /// Decodes the token's `topics` claim. Returns nil if the token had no such claim, or if the bytes are damaged.
    private func claim() -> TopicNarrowing? {
        var reader = ByteReader(encoded)
        func filters() throws -> [TopicFilter] { try reader.listIndices().map { _ in try reader.topicFilter() } }
        return try? TopicNarrowing(read: filters(), write: filters(), manage: [], consume: filters())
    }
}

// MARK: Comparing

extension TopicNarrowing {
    /// The topic filters that a token's `topics` claim allows for an action. The action must be `read`, `write` or
    /// `consume`.
    fileprivate func filters(for action: AccessAction) -> [TopicFilter] {
        action == .read ? read : action == .write ? write : consume + write
    }

    /// Whether the token's `topics` claim allows `action` on every topic that matches a filter in `wanted`.
    fileprivate func allows(_ action: AccessAction, on wanted: [TopicFilter]) -> Bool {
        let claimed = filters(for: action)
        let tree = FilterTree(claimed)
        let wildcards = claimed.filter { $0.exact == nil }
        return wanted.allSatisfy { filter in
            if let name = filter.exact { return tree.hasMatch(for: name) }
            return tree[filter] != nil || wildcards.contains { $0.covers(filter) }
        }
    }
}
