/// Remembers which series of peer messages are broken. A series consists of the parts of one answer
/// (``Envelope/series``). It is broken if one part could not be sent.
///
/// Only recent series are kept, because a series no longer matters once its request has ended.
package struct BrokenSeries {
    /// At least this many series are remembered.
    package static let limit = 16_384

    private var newer: Set<Int> = []
    private var older: Set<Int> = []

    package init() {}

    /// Whether a part of this series could not be sent.
    package func contains(_ series: Int) -> Bool { newer.contains(series) || older.contains(series) }

    /// Records that a part of this series could not be sent. The oldest entries may be dropped to make room.
    package mutating func insert(_ series: Int) {
        newer.insert(series)
        if newer.count >= Self.limit { older = exchange(&newer, with: []) }
    }
}
