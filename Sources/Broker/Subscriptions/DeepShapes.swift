/// The shapes of one user's deep filters, which are those with more than ``ConsumerLimits/shallowLevels`` levels. See
/// ``SessionWildcards`` for what a shape is.
///
/// A search for a topic's filters can walk through every level of every shape, so ``levels`` bounds its work.
struct DeepShapes {
    /// How often each shape has been inserted and not yet removed.
    private var uses: [String: Int] = [:]
    /// The total number of levels in the different shapes.
    private var levels = 0

    var isEmpty: Bool { uses.isEmpty }

    /// Whether the shapes would still be within both limits after inserting `shape`.
    func hasRoom(for shape: String, levelLimit: Int, shapeLimit: Int = .max) -> Bool {
        guard let added = Self.deepLevels(in: shape), uses[shape] == nil else { return true }
        return uses.count < shapeLimit && levels + added <= levelLimit
    }

    /// Adds one use of a shape. Ignores a shape that is not deep.
    mutating func insert(_ shape: String) {
        guard let added = Self.deepLevels(in: shape) else { return }
        if uses[shape] == nil { levels += added }
        uses[shape, default: 0] += 1
    }

    /// Removes one use of a shape, if there is one.
    mutating func remove(_ shape: String) {
        guard let count = uses[shape] else { return }
        uses[shape] = count > 1 ? count - 1 : nil
        if count == 1 { levels -= SessionWildcards.levels(in: shape) }
    }

    /// The number of levels in a deep shape; nil if the shape is not deep.
    private static func deepLevels(in shape: String) -> Int? {
        let levels = SessionWildcards.levels(in: shape)
        return levels > ConsumerLimits.shallowLevels ? levels : nil
    }
}
