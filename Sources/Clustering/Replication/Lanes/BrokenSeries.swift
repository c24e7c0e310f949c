/// Remembers the series of peer messages in which a message could not be sent. See ``Envelope/series``.
///
/// The sending event loop ends such a series when it gets the message back. So it is enough to remember the latest
/// ones.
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
