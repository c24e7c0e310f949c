import Model

/// The index entry of a retained message.
package struct Entry: Sendable {
    package let sequence: UInt64
    var time: HybridTime
    let offset: UInt64
    /// When the message expires, in milliseconds since 1970; `Int64.max` if the message never expires.
    let expiry: Int64
    /// The number of the segment that contains the message; 0 for a message in memory.
    let segment: UInt32
    /// The position of the message's frame in the segment file. It changes when the segment is rewritten.
    package var position: UInt32
    /// The number of bytes that the message occupies in its segment file. For a message in memory, this is the size of
    /// its payload.
    var size: UInt32
    let payloadSize: UInt32
    package var flags: Flags

    package struct Flags: OptionSet, Sendable {
        package let rawValue: UInt8

        package init(rawValue: UInt8) { self.rawValue = rawValue }
        /// The topic has stored this message more than once, for example because the publisher retried.
        static let hasCopies = Flags(rawValue: 1)
        /// Another copy of this message has an earlier timestamp. History and queue groups use that copy instead of
        /// this one.
        package static let hiddenFromHistory = Flags(rawValue: 2)
        /// Another copy of this message reached this node first. Subscribers receive that copy instead of this one.
        static let hiddenFromSubscribers = Flags(rawValue: 4)
        /// The time to live has passed. The message no longer counts towards the `liveBytes` of its segment.
        static let expired = Flags(rawValue: 8)
        /// The message's bytes are damaged.
        static let damaged = Flags(rawValue: 16)
        /// This message is an old version of a table row. It is hidden from all readers.
        static let superseded: Flags = [.hiddenFromHistory, .hiddenFromSubscribers, Flags(rawValue: 32)]
        /// The message takes much more space in memory than on disk, because it has many short headers or readers.
        static let expandsInMemory = Flags(rawValue: 64)
        /// The message is a version of a table row, and is stored on disk.
        static let row = Flags(rawValue: 128)
    }

    var isRow: Bool { flags.contains(.row) }

    /// Whether the message counts towards the `liveBytes` of a segment.
    var countsAsLive: Bool { segment > 0 && flags.isDisjoint(with: [.expired, .damaged]) }

    /// The number of bytes that this message uses of a page's size limit. Normally, only the payload counts. Other
    /// fields, such as headers, count too if they are large. Otherwise a page could use far more memory than its limit.
    var pageCost: UInt32 {
        if flags.contains(.expandsInMemory) { return UInt32(clamping: Int(size) * Self.expansionFactor) }
        return max(payloadSize, UInt32(clamping: Int(size) - Self.uncountedBytes))
    }

    /// An allowance for the names and ids in each message, in bytes. These bytes do not count towards a page's size
    /// limit.
    private static let uncountedBytes = 1_024
    /// Roughly how many times larger a message can be in memory than on disk. For example, a short message header takes
    /// about 4 bytes on disk and 64 bytes in memory.
    private static let expansionFactor = 16

    func isExpired(at now: WallTime) -> Bool { expiry <= now.milliseconds }
}

extension Entry {
    /// Creates the entry of a message from the location of its frame.
    init(_ message: Message, of record: Record, sequence: UInt64, segment: UInt32, position: Int, size: Int) {
        self.init(
            sequence: sequence, time: record.time, offset: message.offset, expiry: message.expiry?.milliseconds ?? .max,
            segment: segment, position: UInt32(position), size: UInt32(size),
            payloadSize: UInt32(message.size), flags: [])
        // Estimate the memory that the message needs when it is read back from disk. Leave out `formerPayload` (a
        // deleted row's last value), because it is never written to disk.
        let decodedSize = record.payloadCount - (message.formerPayload?.count ?? 0)
        if segment > 0, decodedSize > 2 * size + Self.uncountedBytes { flags = .expandsInMemory }
        if segment > 0, message.row != nil, message.key != nil { flags.insert(.row) }
    }
}

extension Entry: Packable {
    /// The positions of the searchable fields in the array `columns`. A ``PackedBlock`` knows the range of values in
    /// each column, so a search can skip blocks that cannot contain a match.
    enum Column {
        static let expiry = 4
        static let segment = 5
        static let flags = 9
    }

    /// The valid range of values for each column. An entry is checked against these ranges when it is read from a file.
    /// The columns for the time and the expiry are not listed, because they can have any value.
    package static let validColumns: [ValidColumn] =
        [(0, 1..<ByteReader.ordinalLimit), (3, 1..<ByteReader.ordinalLimit), (9, 0..<256)]
        + (5...8).map { (column: Int) -> ValidColumn in (column, 0..<0x1_0000_0000) }

    // The fields, arranged to compress well. The time is split into milliseconds and a counter, which is usually small.
    // The frame size is stored as its difference from the payload size, because this difference hardly varies.
    package var columns: Columns {
        [
            sequence, time.rawValue >> 16, time.rawValue & 0xFFFF, offset, Self.column(ofExpiry: expiry),
            UInt64(segment), UInt64(position), UInt64(size &- payloadSize), UInt64(payloadSize), UInt64(flags.rawValue),
        ]
    }

    package init(columns: Columns) {
        self.init(
            sequence: columns[0], time: HybridTime(rawValue: columns[1] << 16 | columns[2]), offset: columns[3],
            expiry: Int64(bitPattern: columns[4]) ^ .min, segment: UInt32(columns[5]), position: UInt32(columns[6]),
            size: UInt32(columns[7]) &+ UInt32(columns[8]), payloadSize: UInt32(columns[8]),
            flags: Flags(rawValue: UInt8(columns[9])))
    }

    /// Maps times to unsigned numbers, preserving their order.
    static func column(ofExpiry expiry: Int64) -> UInt64 { UInt64(bitPattern: expiry ^ .min) }
}
