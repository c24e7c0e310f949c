import Model

/// The names of all topics, in order.
///
/// They are stored in pieces of at most ``pieceLimit`` names, so that an insertion moves only a few names.
struct TopicNames {
    static let pieceLimit = 512

    /// The topics, sorted by name and split into non-empty arrays. The arrays store each topic's ``TopicDefinition``
    /// instead of its name. This saves memory: a definition is just a reference, a third of the size of a name.
    private var pieces: [[TopicDefinition]] = []
    /// The number of names.
    private(set) var count = 0

    mutating func insert(_ topic: TopicDefinition) {
        count += 1
        guard !pieces.isEmpty else { return pieces.append([topic]) }
        let piece = min(Self.position(in: pieces) { $0.last!.name < topic.name }, pieces.count - 1)
        pieces[piece].insert(topic, at: Self.position(in: pieces[piece]) { $0.name < topic.name })
        guard pieces[piece].count > Self.pieceLimit else { return }
        let half = pieces[piece].count / 2
        pieces.insert(Array(pieces[piece][half...]), at: piece + 1)
        // Copy the first half into a new array too. Shrinking the old array would keep its unused memory.
        pieces[piece] = Array(pieces[piece][..<half])
    }

    mutating func remove(_ name: TopicName) {
        guard let (piece, index) = location(of: name) else { return }
        count -= 1
        pieces[piece].remove(at: index)
        pieces[piece].shrinkIfSparse()
        if pieces[piece].isEmpty { pieces.remove(at: piece) }
    }

    /// Replaces the stored definition of a topic, so that this list does not keep the old definition in memory.
    mutating func replace(_ topic: TopicDefinition) {
        if let (piece, index) = location(of: topic.name) { pieces[piece][index] = topic }
    }

    private func location(of name: TopicName) -> (piece: Int, index: Int)? {
        let piece = Self.position(in: pieces) { $0.last!.name < name }
        guard piece < pieces.count else { return nil }
        let index = Self.position(in: pieces[piece]) { $0.name < name }
        return pieces[piece][index].name == name ? (piece, index) : nil
    }

    /// Calls `body` with each name in order, starting at `first`. Stops when `body` returns false.
    func forEach(from first: TopicName.Position, _ body: (TopicName) -> Bool) {
        var piece = Self.position(in: pieces) { $0.last!.name.precedes(first) }
        guard piece < pieces.count else { return }
        var index = Self.position(in: pieces[piece]) { $0.name.precedes(first) }
        while piece < pieces.count {
            for topic in pieces[piece][index...] {
                guard body(topic.name) else { return }
            }
            (piece, index) = (piece + 1, 0)
        }
    }

    /// One page of the topic names that match a filter, in sorted order.
    struct Portion {
        var names: [TopicName] = []
        /// How many names were checked.
        var count = 0
        /// The last name that was checked; nil if there are no more names to check.
        var last: TopicName?
    }

    /// Returns the next page of topic names that match a filter, in sorted order. For a filter such as `a/b/+`, only
    /// the names under `a/b` are checked.
    ///
    /// - Parameters:
    ///   - filter: nil for all names.
    ///   - last: the name at which the previous page ended; nil for the first page.
    ///   - limit: the maximum number of names to check. Names that do not match count too.
    func matching(_ filter: TopicFilter?, after last: TopicName? = nil, limit: Int) -> Portion {
        var portion = Portion()
        let parent = filter?.literalParent
        let parentPosition = TopicName.Position(parent)
        if let parent, last == nil {
            // The filter "a/#" also matches the name "a". Look up "a" separately, because unrelated names such as "a-b"
            // sort between "a" and "a/b".
            forEach(from: parentPosition) { name in
                if name == parent, filter?.matches(name) == true { portion.names.append(name) }
                return false
            }
        }
        let range = parent == nil ? nil : parentPosition.descendants
        var first = TopicName.Position(last)
        if let range, first.precedes(range.start) { first = range.start }
        var lookedAt = last
        forEach(from: first) { name in
            if let range, !name.precedes(range.end) { return false }
            guard name != last else { return true }
            guard portion.count < limit else {
                portion.last = lookedAt
                return false
            }
            portion.count += 1
            lookedAt = name
            if filter?.matches(name) ?? true { portion.names.append(name) }
            return true
        }
        return portion
    }

    /// Binary search: returns the first index for which `isBefore` is false, or `elements.count` if there is none.
    private static func position<Element>(in elements: [Element], _ isBefore: (Element) -> Bool) -> Int {
        var (low, high) = (0, elements.count)
        while low < high {
            let middle = (low + high) / 2
            if isBefore(elements[middle]) { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
