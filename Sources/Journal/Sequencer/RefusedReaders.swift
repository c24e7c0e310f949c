import Model

/// Remembers the rows that a publisher has tried to make private, without success.
///
/// A client that does not wait for the refusal still believes that the row has its readers. So its next write without
/// readers must fail too. Another user can cause the first refusal, for example by taking the row's key.
struct RefusedReaders: Sendable {
    /// A refusal is remembered until at least this many others have followed it.
    private static let limit = 16_384

    /// Hashes of a publisher and a row. When `recent` is full, it replaces `older`.
    private var recent: Set<Int> = []
    private var older: Set<Int> = []

    private var isEmpty: Bool { recent.isEmpty && older.isEmpty }

    mutating func insert(_ draft: Draft, key: ComposedKey) {
        if recent.count >= Self.limit { (older, recent) = (recent, []) }
        recent.insert(Self.hash(of: draft, key: key))
    }

    mutating func remove(_ draft: Draft, key: ComposedKey) {
        guard !isEmpty else { return }
        let hash = Self.hash(of: draft, key: key)
        recent.remove(hash)
        older.remove(hash)
    }

    func contains(_ draft: Draft, key: ComposedKey) -> Bool {
        guard !isEmpty else { return false }
        let hash = Self.hash(of: draft, key: key)
        return recent.contains(hash) || older.contains(hash)
    }

    /// Leaves out the table's generation, so that deleting the table does not lift the protection.
    private static func hash(of draft: Draft, key: ComposedKey) -> Int {
        var hasher = Hasher()
        hasher.combine(RowHead.writerHash(of: draft.publisher))
        // Anonymous clients share a name, and must not block each other.
        if draft.row?.writer?.isAnonymous == true { hasher.combine(draft.source) }
        hasher.combine(draft.topic.hashValue)
        hasher.combine(key)
        return hasher.finalize()
    }
}
