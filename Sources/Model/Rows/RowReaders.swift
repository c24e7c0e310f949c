/// The users and groups that may read a row. They also need the right to read the table. Admins can read every row.
///
/// The names are in Unicode Normalization Form C, like the names in a token. So they can be compared byte by byte.
/// Comparing them as strings would normalize them again for each subscriber, which is slow.
package struct RowReaders: Equatable, Sendable {
    package let users: [String]
    package let groups: [String]

    /// The maximum number of users and groups combined.
    package static let limit = 256
    /// The maximum total length of the names in bytes. Every node keeps the names in memory for every row.
    package static let byteLimit = 4_096

    /// Normalizes and sorts the names and removes duplicates, so that equal sets compare equal.
    package init(users: [String], groups: [String]) {
        self.init(composedUsers: users.map(\.composed), composedGroups: groups.map(\.composed))
    }

    private init(composedUsers: [String], composedGroups: [String]) {
        users = Self.ordered(composedUsers)
        groups = Self.ordered(composedGroups)
    }

    package static func == (left: RowReaders, right: RowReaders) -> Bool {
        left.users.elementsEqual(right.users) { $0.hasSameBytes(as: $1) }
            && left.groups.elementsEqual(right.groups) { $0.hasSameBytes(as: $1) }
    }

    /// The total length of all names in bytes.
    package var byteCount: Int { (users + groups).reduce(0) { $0 + $1.utf8.count } }

    /// Whether the list is short enough to store.
    var isWithinLimits: Bool { users.count + groups.count <= Self.limit && byteCount <= Self.byteLimit }

    private static func ordered(_ names: [String]) -> [String] {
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
    func covers(_ other: RowReaders?) -> Bool {
        guard let other else { return false }
        // Most writes do not change the readers.
        if self == other { return true }
        return other.users.allSatisfy(users.containsSorted) && other.groups.allSatisfy(groups.containsSorted)
    }

    package func union(_ other: RowReaders) -> RowReaders {
        RowReaders(composedUsers: users + other.users, composedGroups: groups + other.groups)
    }
}

extension [String] {
    /// Whether the list has a name with the same bytes as `name`. The list must be sorted by bytes.
    func containsSorted(_ name: String) -> Bool {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if self[middle].bytesPrecede(name) { low = middle + 1 } else { high = middle }
        }
        return low < count && self[low].hasSameBytes(as: name)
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

    package func include(_ principal: Principal) -> Bool {
        switch self {
        case .nobody: false
        case .everybody: true
        case .some(let readers): readers.include(principal)
        }
    }
}
