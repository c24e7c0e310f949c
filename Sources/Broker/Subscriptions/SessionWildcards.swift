import Model

/// The wildcard filters of one session.
///
/// A filter's *shape* says which of its levels are wildcards. For example, `rooms/+/typing` and `users/+/inbox` have
/// the same shape. A topic can match at most one filter of each shape. So a limit on the number of shapes also limits
/// how many filters can match one topic.
struct SessionWildcards {
    /// The maximum number of different shapes.
    static let shapeLimit = 64

    /// Used to compute ``costPerTopic``, which grows by 1 for every 32 filter levels. Comparing a topic name with 32
    /// levels takes about as long as all the other work for one topic.
    private static let levelsPerUnitOfWork = 32

    /// One filter is stored outside the tree, because most sessions have no second one.
    private var first: TopicFilter?
    @Indirect private var others: FilterTree<Void>?
    /// The number of filters with each shape (pattern of wildcard levels).
    private var shapes = SmallDictionary<String, Int>()
    /// The total number of levels in the session's filters. Filters with the same shape, such as `a/+` and `b/+`, count
    /// as one filter.
    private var levelCount = 0
    /// The user whose quota is charged for the filters. This is the user who was logged in when the first filter was
    /// added.
    private var owner = ""
    /// A filter with many levels needs more memory than an ordinary subscription. This is the approximate total of that
    /// extra memory, in bytes.
    private(set) var extraBytes = 0

    var isEmpty: Bool { levelCount == 0 }

    var count: Int { shapes.values.reduce(0, +) }

    /// The units of work needed to match one topic against these filters. The value is 1 unless the filters have many
    /// levels. An event loop does about ``ShardSettings/TopicLimits/perTurn`` units in one iteration.
    var costPerTopic: Int { 1 + levelCount / Self.levelsPerUnitOfWork }

    /// Whether a filter can be added without exceeding ``shapeLimit``.
    func hasRoom(for filter: TopicFilter) -> Bool {
        shapes.count < Self.shapeLimit || shapes[Self.shape(of: filter)] != nil
    }

    /// Why the session of `user` cannot add a filter; nil if it can.
    func refusal(of filter: TopicFilter, for user: String, _ quotas: WildcardQuotas) -> Refusal? {
        let shape = Self.shape(of: filter)
        guard shapes[shape] == nil else { return nil }
        guard shapes.count < Self.shapeLimit else {
            return .invalidMessage(
                "this connection's filters already have \(Self.shapeLimit) different arrangements of "
                    + "wildcards, which is the maximum: unsubscribe from something, or use a broader filter")
        }
        return quotas.refusal(of: shape, besides: shapes.count, for: isEmpty ? user : owner)
    }

    /// Whether any filter matches a topic.
    func hasMatch(for topic: TopicName) -> Bool {
        first?.matches(topic) == true || others?.hasMatch(for: topic) == true
    }

    /// The filters that match a topic, in no particular order.
    func matching(_ topic: TopicName) -> [TopicFilter] {
        guard !isEmpty else { return [] }
        var found: [TopicFilter] = []
        if let first, first.matches(topic) { found.append(first) }
        others?.forEachMatch(for: topic) { filter, _ in found.append(filter) }
        return found
    }

    /// Returns a walk that visits every topic that the filters match, and as few others as possible.
    func makeNameWalk() -> NameWalk {
        guard count <= NameWalk.wildcardLimit else { return NameWalk() }
        return NameWalk(covering: (first.map { [$0] } ?? []) + (others?.filters ?? [])) ?? NameWalk()
    }

    /// Adds a filter that the session does not have yet.
    mutating func insert(_ filter: TopicFilter) {
        if first == nil {
            first = filter
        } else {
            if others == nil { others = FilterTree() }
            others?[filter] = ()
        }
        let shape = Self.shape(of: filter)
        extraBytes += Self.extraBytes(for: shape)
        if shapes[shape] == nil { levelCount += Self.levels(in: shape) }
        shapes[shape] = (shapes[shape] ?? 0) + 1
    }

    /// Removes a filter that the session has.
    mutating func remove(_ filter: TopicFilter) {
        if first == filter { first = nil } else { others?[filter] = nil }
        let shape = Self.shape(of: filter)
        extraBytes -= Self.extraBytes(for: shape)
        shapes[shape] = shapes[shape].flatMap { $0 > 1 ? $0 - 1 : nil }
        if shapes[shape] == nil { levelCount -= Self.levels(in: shape) }
        if others?.isEmpty == true { others = nil }
    }

    /// Adds a filter and updates the quota of `owner`. If this is the session's first filter, `user` becomes the owner.
    ///
    /// The filter uses up quota only if its *shape* is new to the session. Filters have the same shape if they have the
    /// same slashes and wildcards, like `a/+` and `b/+`.
    mutating func insert(_ filter: TopicFilter, for user: String, _ quotas: inout WildcardQuotas) {
        if isEmpty { owner = user }
        let before = shapes.count
        insert(filter)
        if shapes.count > before { quotas.insert(Self.shape(of: filter), besides: before, for: owner) }
    }

    /// Removes a filter and updates the user's quota.
    ///
    /// The quota counts *shapes*. A filter's shape is just its slashes and wildcards: `a/+` and `b/+` both have the
    /// shape `/+`. When the session's last filter of a shape is removed, the session is no longer charged for that
    /// shape.
    mutating func remove(_ filter: TopicFilter, _ quotas: inout WildcardQuotas) {
        let before = shapes.count
        remove(filter)
        if shapes.count < before { quotas.remove(Self.shape(of: filter), besides: shapes.count, for: owner) }
    }

    /// The extra memory for a filter with more than 8 levels, in bytes. The estimate for an ordinary subscription
    /// already covers the first 8. Each further level takes 8 bytes in the filter, and up to 8 in each of three filter
    /// trees.
    static func extraBytes(for shape: String) -> Int { max(0, levels(in: shape) - 8) * 32 }

    static func levels(in shape: String) -> Int { 1 + shape.utf8.count(where: { $0 == UInt8(ascii: "/") }) }

    static func shape(of filter: TopicFilter) -> String {
        String(decoding: filter.text.utf8.filter { "/+#".utf8.contains($0) }, as: UTF8.self)
    }
}
