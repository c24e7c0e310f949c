import Model

/// Consecutive messages of a topic, packed for a worker. Each message is a header, then its key, event, user and
/// payload. Only the node writes batches, so the worker does not validate the messages.
struct MessageBatch {
    /// A batch is full once it has at least this many bytes.
    static let fullSize = 256 << 10

    /// The fixed-size start of a message. The node and the worker run the same program, so they copy this struct as raw
    /// bytes. It has no padding.
    private struct Header {
        let time: HybridTime
        let offset: UInt64
        let partition: Partition
        let storedSize: UInt32
        /// The lengths in bytes of the message's key, event name, user name and payload. `key` is −1 if the message has
        /// no key.
        let key, event, user, payload: Int32
    }

    /// Packs messages.
    struct Writer {
        private var bytes: [UInt8] = []

        /// The size of the messages so far, in bytes.
        var size: Int { bytes.count }

        /// - Parameter storedSize: the size of the payload on disk, before its conversion to JSON.
        mutating func append<Bytes: Collection<UInt8>>(
            time: HybridTime, offset: UInt64, partition: Partition, storedSize: UInt32, key: Bytes?, event: Bytes,
            user: Bytes, payload: some Collection<UInt8>
        ) {
            let header = Header(
                time: time, offset: offset, partition: partition, storedSize: storedSize,
                key: Int32(clamping: key?.count ?? -1), event: Int32(clamping: event.count),
                user: Int32(clamping: user.count), payload: Int32(clamping: payload.count))
            withUnsafeBytes(of: header) { bytes.append(contentsOf: $0) }
            if let key { bytes.append(contentsOf: key) }
            bytes.append(contentsOf: event)
            bytes.append(contentsOf: user)
            bytes.append(contentsOf: payload)
        }

        /// - Parameter next: where the next batch starts; nil if this is the last one.
        func encoded(next: Cursor?) -> [UInt8] {
            var writer = ByteWriter(reservingCapacity: bytes.count + 256)
            writer.u8(next == nil ? 0 : 1)
            next?.encode(into: &writer)
            writer.raw(bytes)
            return writer.bytes
        }
    }

    /// Where the next batch starts; nil if this is the last one.
    let next: Cursor?
    private let bytes: [UInt8]
    private var position: Int

    init(decoding bytes: [UInt8]) throws {
        var reader = ByteReader(bytes)
        next = try reader.u8() == 0 ? nil : try Cursor.decode(from: &reader)
        self.bytes = bytes
        position = bytes.count - reader.remaining
    }

    /// The memory that the batch holds, in bytes.
    var memorySize: Int { bytes.count }

    /// Returns the next message and the size of its payload on disk; nil at the end of the batch.
    mutating func popFirst() -> (row: MessageRow, storedSize: Int)? {
        guard position < bytes.count else { return nil }
        var position = position
        defer { self.position = position }
        return bytes.withUnsafeBytes { bytes in
            let header = bytes.loadUnaligned(fromByteOffset: position, as: Header.self)
            position += MemoryLayout<Header>.size
            func part(_ length: Int32) -> [UInt8] {
                defer { position += Int(length) }
                return Array(UnsafeRawBufferPointer(rebasing: bytes[position..<position + Int(length)]))
            }
            let key = header.key < 0 ? nil : part(header.key)
            let (event, user, payload) = (part(header.event), part(header.user), part(header.payload))
            let row = MessageRow(
                time: header.time, offset: header.offset, partition: header.partition, payload: payload, key: key,
                event: event, user: user)
            return (row, Int(header.storedSize))
        }
    }
}
