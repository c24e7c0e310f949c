import Model

/// Finds the place in the log (a local sequence number) that corresponds to a time. Only messages with a message id are
/// indexed.
///
/// After a restart, the log reloads recent message ids, so that it can detect duplicates. This index tells the log
/// where the recent messages begin.
struct MessageIDTimeIndex: Sendable {
    /// The length of the time interval that one entry of `marks` covers, in milliseconds.
    private static let interval: Int64 = 10_000
    /// The maximum number of entries in `marks`. This is more than enough to cover the duplicate window. The limit
    /// exists only to bound memory use when messages have wrong timestamps.
    private static let limit = 1_024

    /// For each time interval, the local sequence number of its first message.
    private var marks: [Int64: UInt64] = [:]
    private var last: Int64?

    /// Adds a message that has an id. `sequence` must increase from call to call.
    mutating func add(_ time: HybridTime, sequence: UInt64) {
        let interval = time.wall.milliseconds / Self.interval
        guard interval != last else { return }
        last = interval
        guard marks[interval] == nil else { return }
        marks[interval] = sequence
        if marks.count > Self.limit, let oldest = marks.keys.min() { marks[oldest] = nil }
    }

    /// Returns the local sequence number at which to start reading the log in order to see every indexed message since
    /// `time`. Returns nil if there are none. A nil `time` means since the beginning.
    func start(since time: WallTime?) -> UInt64? {
        let oldest = time.map { $0.milliseconds / Self.interval } ?? .min
        return marks.filter { $0.key >= oldest }.values.min()
    }

    func encode(into writer: inout ByteWriter) {
        writer.varint(UInt64(marks.count))
        for (interval, sequence) in marks {
            writer.u64(UInt64(bitPattern: interval))
            writer.varint(sequence)
        }
    }

    init() {}

    init(from reader: inout ByteReader) throws(FormatError) {
        for _ in 0..<(try reader.count(upTo: Self.limit)) {
            let interval = Int64(bitPattern: try reader.u64())
            marks[interval] = try reader.ordinal()
        }
    }
}
