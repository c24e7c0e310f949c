/// The users and groups that may read a row. They also need the right to read the table. Admins can read every row.
///
/// The names are in Unicode Normalization Form C, like the names in a token. So they can be compared byte by byte.
/// Comparing them as strings would normalize them again for each subscriber, which is slow.
package struct RowReaders: Equatable, Sendable {
    /// The maximum number of users and groups combined.
    package static let limit = 256
    /// The maximum total length of the names in bytes. Every node keeps the names in memory for every row.
    package static let byteLimit = 4_096

    private let names: PackedNames

    private init(_ names: PackedNames) { self.names = names }

    /// Normalizes and sorts the names and removes duplicates, so that equal sets compare equal.
    package init(users: [String], groups: [String]) {
        names = PackedNames(users: users.map(\.composed), groups: groups.map(\.composed))
    }

    /// Copies of the users' names, sorted by their bytes.
    package var users: [String] { names.withView { Self.strings($0[..<$0.userCount]) } }
    /// Copies of the groups' names, sorted by their bytes.
    package var groups: [String] { names.withView { Self.strings($0[$0.userCount...]) } }

    private static func strings(_ names: Slice<PackedNames.View>) -> [String] {
        names.map { String(decoding: $0.bytes, as: UTF8.self) }
    }

    /// The number of users and groups.
    var count: Int { names.count }

    var hasGroups: Bool { names.withView { $0.userCount < $0.count } }

    /// The total length of all names in bytes.
    package var byteCount: Int { names.withView { $0.text.count - $0.count } }

    /// Whether the list is short enough to store.
    var isWithinLimits: Bool { count <= Self.limit && byteCount <= Self.byteLimit }

    /// Whether `users` contains a name, which must be normalized.
    func contains(user: String) -> Bool { names.contains(user, isGroup: false) }

    /// Whether `users` contains the user, or `groups` contains one of the user's groups. For anonymous users and users
    /// of other applications (``Principal/isForeign``), only `groups` is checked.
    package func include(_ principal: Principal) -> Bool {
        (!principal.isAnonymous && !principal.isForeign && contains(user: principal.user))
            || (hasGroups && principal.groups.contains { names.contains($0, isGroup: true) })
    }

    /// Whether this list contains every user and group of `other`. Returns false if `other` is nil, because nil means
    /// everybody.
    package func covers(_ other: RowReaders?) -> Bool { other?.subtracting(self).count == 0 }

    /// Returns this list without the names of `other`.
    package func subtracting(_ other: RowReaders) -> RowReaders { RowReaders(names.subtracting(other.names)) }

    /// Returns this list with the names of `other` added.
    package func union(_ other: RowReaders) -> RowReaders { RowReaders(names.union(other.names)) }

    package func sharesMemory(with other: RowReaders) -> Bool { names.sharesMemory(with: other.names) }

    /// Returns `other` if it is an equal list, so that both share their memory. Otherwise returns this list.
    func sharingMemory(with other: RowReaders?) -> RowReaders {
        if let other, other == self { other } else { self }
    }
}

extension RowReaders {
    /// Encodes the users and then the groups.
    func encode(into writer: inout ByteWriter) {
        names.withView { names in
            for part in [names[..<names.userCount], names[names.userCount...]] {
                writer.varint(UInt64(part.count))
                for name in part { writer.lengthPrefixed(name.bytes) }
            }
        }
    }

    /// Decodes what ``encode(into:)`` wrote.
    static func decode(from reader: inout ByteReader) throws(FormatError) -> RowReaders {
        var builder = PackedNames.Builder()
        for isGroup in [false, true] {
            for _ in 0..<(try reader.count(upTo: limit)) {
                try reader.withLengthPrefixed { builder.append(PackedNames.Name(isGroup: isGroup, bytes: $0)) }
            }
        }
        let names = builder.finish()
        // The zero bytes keep the names apart, so one check of the text covers each of them.
        guard let text = names.withView({ String(validating: $0.text, as: UTF8.self) }) else {
            throw .invalid("UTF-8 text")
        }
        let isSorted = names.withView { names in names.indices.dropFirst().allSatisfy { names[$0 - 1] < names[$0] } }
        let stored = RowReaders(names)
        // Older versions stored other spellings, in another order.
        return isSorted && text.isComposed ? stored : RowReaders(users: stored.users, groups: stored.groups)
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
