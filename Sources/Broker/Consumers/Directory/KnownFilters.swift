import Model

/// The filters of a consumer's groups, by their exact spelling.
///
/// Each save of a consumer repeats its filters, and every node decodes them. Looking a filter up is much faster than
/// parsing and normalizing it again.
struct KnownFilters {
    private var filters: [Int: TopicFilter] = [:]

    init(of groups: [ConsumerKey] = []) {
        for case .group(let filter, _) in groups { filters[Self.hash(filter.text)] = filter }
    }

    subscript(text: String) -> TopicFilter? {
        guard !filters.isEmpty, let filter = filters[Self.hash(text)], filter.text.hasSameBytes(as: text) else {
            return nil
        }
        return filter
    }

    /// Hashes the bytes. A string's own hash would normalize them.
    private static func hash(_ text: String) -> Int {
        var (text, hasher) = (text, Hasher())
        text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
        return hasher.finalize()
    }
}
