/// The byte ranges of the fields in an encoded message. Use this type to scan many messages when only a few of their
/// fields are needed.
///
/// It accepts the same format as ``Record/decode(from:)``, but creates no objects.
package struct MessageSlices {
    package let event: Range<Int>
    package let key: Range<Int>?
    package let publisher: Range<Int>
    package let payload: Range<Int>
    package private(set) var contentType = ContentType.json
    /// The encoded row data, which ``RowVersion/decode(from:)`` reads; nil if the message is not a row.
    package let row: Range<Int>?

    /// Finds the fields of an encoded record. Returns nil if it is not a complete message.
    ///
    /// - Parameters:
    /// - bytes: the buffer that contains the record. All ranges refer to it.
    /// - range: where the record is in the buffer.
    package init?(_ bytes: UnsafeRawBufferPointer, in range: Range<Int>) {
        var walk = Walk(bytes: bytes, position: range.lowerBound, end: range.upperBound)
        // The fields in order: version, kind, origin, slot, position, time, seen.
        guard range.upperBound <= bytes.count, let version = walk.byte(), version == 1 || version == 2,
            let kind = walk.byte(), kind == 1, walk.skip(17), walk.varint() != nil, walk.skip(8), walk.varint() != nil,
            walk.lengthPrefixed() != nil, walk.varint() != nil, walk.varint() != nil, let event = walk.lengthPrefixed(),
            let flags = walk.byte(), flags < 16
        else { return nil }
        var key: Range<Int>?
        if flags & 1 != 0 {
            guard let range = walk.lengthPrefixed() else { return nil }
            key = range
        }
        if flags & 2 != 0, walk.lengthPrefixed() == nil { return nil }
        if flags & 4 != 0, !walk.skip(8) { return nil }
        if version == 2 {
            guard let type = walk.byte().flatMap(ContentType.init), walk.lengthPrefixed() != nil else { return nil }
            contentType = type
        }
        guard let publisher = walk.lengthPrefixed(), walk.lengthPrefixed() != nil, let payload = walk.lengthPrefixed()
        else { return nil }
        self.event = event
        self.key = key
        self.publisher = publisher
        self.payload = payload
        row = flags & 8 == 0 ? nil : walk.position..<range.upperBound
    }

    private struct Walk {
        let bytes: UnsafeRawBufferPointer
        var position: Int
        let end: Int

        mutating func byte() -> UInt8? {
            guard position < end else { return nil }
            defer { position += 1 }
            return bytes[position]
        }

        mutating func skip(_ count: Int) -> Bool {
            guard count <= end - position else { return false }
            position += count
            return true
        }

        mutating func varint() -> UInt64? {
            var value: UInt64 = 0
            var shift: UInt64 = 0
            while let byte = byte(), shift < 64 {
                value |= UInt64(byte & 0x7F) << shift
                if byte < 0x80 { return value }
                shift += 7
            }
            return nil
        }

        mutating func lengthPrefixed() -> Range<Int>? {
            guard let count = varint(), count <= UInt64(end - position) else { return nil }
            defer { position += Int(count) }
            return position..<position + Int(count)
        }
    }
}
