/// Remembers the series of peer messages in which a message could not be sent. See ``Envelope/series``.
///
/// A series lasts only as long as its request, so this type remembers only the latest ones.
struct BrokenSeries {
    /// At least this many series are remembered.
    private static let limit = 16_384

    private var newer: Set<Int> = []
    private var older: Set<Int> = []

    func contains(_ series: Int) -> Bool { newer.contains(series) || older.contains(series) }

    mutating func insert(_ series: Int) {
        newer.insert(series)
        if newer.count >= Self.limit { older = exchange(&newer, with: []) }
    }
}
