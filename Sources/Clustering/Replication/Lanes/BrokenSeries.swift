/// Remembers which series of peer messages are broken. A series consists of the parts of one answer
/// (``Envelope/series``). It is broken if one part could not be sent.
///
/// Only recent series are kept, because a series no longer matters once its request has ended.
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
