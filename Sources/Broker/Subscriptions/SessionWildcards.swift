import Model

/// The wildcard filters of one session.
///
/// A filter's *shape* says which of its levels are wildcards. For example, `rooms/+/typing` and `users/+/inbox` have
/// the same shape. A topic can match at most one filter of each shape. So a limit on the number of shapes also limits
/// how many filters can match one topic.
struct SessionWildcards {
    /// The maximum number of different shapes.
    static let shapeLimit = 64

    /// Copying an empty tree is much faster than creating one, and every session needs one.
    private static let noFilters = FilterTree<Void>()

    private var filters = noFilters
    /// The number of filters with each shape.
    private var shapes: [String: Int] = [:]

    var isEmpty: Bool { shapes.isEmpty }

    /// Whether a filter can be added without exceeding ``shapeLimit``.
    func hasRoom(for filter: TopicFilter) -> Bool {
        shapes.count < Self.shapeLimit || shapes[Self.shape(of: filter)] != nil
    }

    /// Whether any filter matches a topic.
    func hasMatch(for topic: TopicName) -> Bool { !isEmpty && filters.hasMatch(for: topic) }

    /// The filters that match a topic, in no particular order.
    func matching(_ topic: TopicName) -> [TopicFilter] {
        guard !isEmpty else { return [] }
        var found: [TopicFilter] = []
        filters.forEachMatch(for: topic) { filter, _ in found.append(filter) }
        return found
    }

    /// Adds a filter that the session does not have yet.
    mutating func insert(_ filter: TopicFilter) {
        filters[filter] = ()
        shapes[Self.shape(of: filter), default: 0] += 1
    }

    /// Removes a filter that the session has.
    mutating func remove(_ filter: TopicFilter) {
        filters[filter] = nil
        let shape = Self.shape(of: filter)
        shapes[shape] = shapes[shape].flatMap { $0 > 1 ? $0 - 1 : nil }
    }

    static func shape(of filter: TopicFilter) -> String {
        String(decoding: filter.text.utf8.filter { "/+#".utf8.contains($0) }, as: UTF8.self)
    }
}
