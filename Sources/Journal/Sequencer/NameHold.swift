import Model

/// What ``HeldNames`` remembers about one deleted private topic. It has a fixed size, and contains no names.
struct NameHold: Sendable {
    /// The first 64 bits of the SHA-256 hash of some names. Unlike a ``NameHash``, it is the same in every process.
    struct Digest: Hashable, Sendable {
        fileprivate let rawValue: UInt64
    }

    let name: Digest
    let owner: Digest
    let deletionTime: WallTime
    private let groups: Digest
    private let permission: PermissionMask
    private let kind: TopicDefinition.Kind

    init(_ topic: TopicDefinition, deletedAt time: WallTime) {
        name = Digest(of: [topic.name.text])
        owner = Digest(of: [topic.owner])
        deletionTime = time
        groups = Digest(of: topic.groups)
        permission = topic.settings.permission
        kind = topic.kind
    }

    func hasSameOwner(as topic: TopicDefinition) -> Bool { owner == Digest(of: [topic.owner]) }

    /// Whether the deleted topic granted every right that `topic` grants, and to the same users.
    func covers(_ topic: TopicDefinition) -> Bool {
        guard hasSameOwner(as: topic), permission.covers(topic.settings.permission) else { return false }
        if topic.settings.permission.group.isEmpty { return true }
        // A stream in place of a table would show private rows to the whole group.
        return kind == topic.kind && groups == Digest(of: topic.groups)
    }

    func encode(into writer: inout ByteWriter) {
        for digest in [name, owner, groups] { writer.u64(digest.rawValue) }
        writer.u64(UInt64(bitPattern: deletionTime.milliseconds))
        writer.u32(permission.rawValue)
        writer.u8(kind.rawValue)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        name = Digest(rawValue: try reader.u64())
        owner = Digest(rawValue: try reader.u64())
        groups = Digest(rawValue: try reader.u64())
        deletionTime = WallTime(milliseconds: Int64(bitPattern: try reader.u64()))
        guard let permission = PermissionMask(rawValue: try reader.u32()) else { throw .invalid("permission mask") }
        guard let kind = TopicDefinition.Kind(rawValue: try reader.u8()) else { throw .invalid("kind of topic") }
        self.permission = permission
        self.kind = kind
    }
}

extension NameHold.Digest {
    /// All Unicode spellings of the names have the same digest.
    init(of names: [String]) {
        var writer = ByteWriter()
        for name in names { writer.string(name.composed) }
        rawValue = sha256(writer.bytes).prefix(8).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
    }
}
