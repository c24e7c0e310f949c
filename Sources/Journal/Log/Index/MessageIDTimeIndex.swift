import Model

/// Maps a time to a local sequence number in the log. Only messages with a message id are indexed. After a restart, the
/// log must reload the recent ids to detect duplicates. With this index, the log can skip the older messages.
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
