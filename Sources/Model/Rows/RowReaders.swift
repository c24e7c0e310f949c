/// The users and groups that may read a row. They also need the right to read the table. Admins can read every row.
///
/// The names are in Unicode Normalization Form C, like the names in a token. So they can be compared byte by byte.
/// Comparing them as strings would normalize them again for each subscriber, which is slow.
///
/// A tiny write can inherit a long list, and is checked under the sequencer's lock. So a list caches everything that
/// such a write needs to know about it.
package struct RowReaders: Equatable, Sendable {
    private struct Fields: Sendable {
        var users: [String]
        var groups: [String]
        var byteCount = 0
        /// The sum of the names' hashes. Each process has a secret seed, so a client cannot make two lists collide.
        var hash = 0
        /// The `hash` of the list that was last merged into this one.
        var mergedHash = 0

        /// Adds names to `byteCount` and `hash`.
        mutating func account(for names: [String], areGroups: Bool) {
            for var name in names {
                var hasher = Hasher()
                hasher.combine(areGroups)
                name.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
                hash &+= hasher.finalize()
                byteCount += name.utf8.count
            }
        }
    }

    private var fields: Boxed<Fields>

    package var users: [String] { fields.value.users }
    package var groups: [String] { fields.value.groups }

    /// The maximum number of users and groups combined.
    package static let limit = 256
    /// The maximum total length of the names in bytes. Every node keeps the names in memory for every row.
    package static let byteLimit = 4_096

    /// Normalizes and sorts the names and removes duplicates, so that equal sets compare equal.
    package init(users: [String], groups: [String]) {
        let orderedUsers = Self.ordered(users.map(\.composed))
        let orderedGroups = Self.ordered(groups.map(\.composed))
        var value = Fields(users: orderedUsers, groups: orderedGroups)
        value.account(for: orderedUsers, areGroups: false)
        value.account(for: orderedGroups, areGroups: true)
        fields = Boxed(value)
    }

    package static func == (left: RowReaders, right: RowReaders) -> Bool {
        if left.fields.sharesStorage(with: right.fields) { return true }
        return left.users.elementsEqual(right.users) { $0.hasSameBytes(as: $1) }
            && left.groups.elementsEqual(right.groups) { $0.hasSameBytes(as: $1) }
    }

    /// The total length of all names in bytes.
    package var byteCount: Int { fields.value.byteCount }

    /// Whether the list is short enough to store.
    var isWithinLimits: Bool { users.count + groups.count <= Self.limit && byteCount <= Self.byteLimit }

    private static func ordered(_ names: [String]) -> [String] {
        // A decoded list is already in order, unless an older version wrote it.
        if names.indices.dropFirst().allSatisfy({ names[$0 - 1].bytesPrecede(names[$0]) }) { return names }
        var ordered: [String] = []
        for name in names.sorted(by: { $0.bytesPrecede($1) }) where ordered.last?.hasSameBytes(as: name) != true {
            ordered.append(name)
        }
        return ordered
    }

    /// Whether `users` contains the user, or `groups` contains one of the user's groups. For anonymous users and users
    /// of other applications (``Principal/isForeign``), only `groups` is checked.
    package func include(_ principal: Principal) -> Bool {
        (!principal.isAnonymous && !principal.isForeign && users.containsSorted(principal.user))
            || principal.groups.contains { groups.containsSorted($0) }
    }

    /// Whether this list contains every user and group of `other`. Returns false if `other` is nil, because nil means
    /// everybody.
    package func covers(_ other: RowReaders?) -> Bool {
        guard let other else { return false }
        // Most writes do not change the readers.
        if self == other { return true }
        return other.users.allSatisfy(users.containsSorted) && other.groups.allSatisfy(groups.containsSorted)
    }

    /// The users and groups of `other` that are not in this list. Takes constant time if `other` is equal to this list,
    /// or was the last to be merged into it.
    func missingNames(of other: RowReaders) -> (users: [String], groups: [String]) {
        if isKnownToCover(other) { return ([], []) }
        return (other.users.names(notIn: users), other.groups.names(notIn: groups))
    }

    private func isKnownToCover(_ other: RowReaders) -> Bool {
        let hash = other.fields.value.hash
        return hash == fields.value.hash || hash == fields.value.mergedHash
    }

    /// Returns `other` if it is an equal list, so that both share their memory. Otherwise returns this list.
    func sharingMemory(with other: RowReaders?) -> RowReaders {
        guard let other, fields.value.hash == other.fields.value.hash else { return self }
        // Losing `mergedHash` would make every later write to the row compare the names again.
        let merged = fields.value.mergedHash
        return (merged == 0 || merged == other.fields.value.mergedHash) && self == other ? other : self
    }

    /// Returns this list with the names of `other` added.
    package func union(_ other: RowReaders) -> RowReaders {
        if isKnownToCover(other) { return self }
        let added = missingNames(of: other)
        var value = fields.value
        for name in added.users { value.users.insertSorted(name) }
        for name in added.groups { value.groups.insertSorted(name) }
        value.account(for: added.users, areGroups: false)
        value.account(for: added.groups, areGroups: true)
        value.mergedHash = other.fields.value.hash
        var all = self
        all.fields = Boxed(value)
        return all
    }
}

// These methods need lists that are sorted by bytes.
extension [String] {
    /// Whether the list has a name with the same bytes as `name`.
    func containsSorted(_ name: String) -> Bool { has(name, at: sortedPosition(of: name)) }

    fileprivate mutating func insertSorted(_ name: String) {
        let position = sortedPosition(of: name)
        insert(name, at: position)
    }

    fileprivate func names(notIn other: [String]) -> [String] {
        var missing: [String] = []
        var position = 0
        for name in self {
            // The lists are often nearly equal, so try the next position before searching.
            if !other.has(name, at: position) { position = other.sortedPosition(of: name) }
            if other.has(name, at: position) { position += 1 } else { missing.append(name) }
        }
        return missing
    }

    private func has(_ name: String, at position: Int) -> Bool {
        position < count && self[position].hasSameBytes(as: name)
    }

    private func sortedPosition(of name: String) -> Int {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if self[middle].bytesPrecede(name) { low = middle + 1 } else { high = middle }
        }
        return low
    }
}

/// The users and groups that could read earlier versions of a row. If one of these readers loses access in a new
/// version, the node tells that reader to delete its copy of the row.
package enum FormerReaders: Equatable, Sendable {
    case nobody
    case some(RowReaders)
    /// Everybody who may read the table.
    case everybody

    /// Returns a copy of this value with `readers` added.
    ///
    /// - Parameter readers: the readers of another version of the row; nil if that version was visible to everybody.
    package func adding(_ readers: RowReaders?) -> FormerReaders {
        guard let readers else { return .everybody }
        switch self {
        case .nobody: return .some(readers)
        case .everybody: return .everybody
        case .some(let known):
            let all = known.union(readers)
            // If `all` is too long to store, keep only `readers`. Do not return `.everybody` instead: that would reveal
            // the row's key to users who never had access to the row.
            return all.isWithinLimits ? .some(all) : .some(readers)
        }
    }

    /// The list of names; nil for nobody and for everybody.
    var list: RowReaders? { if case .some(let readers) = self { readers } else { nil } }

    package func include(_ principal: Principal) -> Bool {
        switch self {
        case .nobody: false
        case .everybody: true
        case .some(let readers): readers.include(principal)
        }
    }
}
