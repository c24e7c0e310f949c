import Model

/// Moves small messages to new memory, so that the allocator can free their old pages. See ``FragmentationWatch``.
struct RecordCopier {
    /// A payload of this size has pages of its own, so moving it would free nothing.
    private static let largeBytes = 16 << 10

    private var writer = ByteWriter(reservingCapacity: 2 * RecordCopier.largeBytes)
    /// The last copy. The next one shares its names if they are equal.
    private var previous: Message?

    /// Calls `body` with a function that returns an equal record in densely packed memory.
    static func withCopying<Value>(_ body: ((Record) -> Record) -> Value) -> Value {
        var copier = RecordCopier()
        return ProcessHeap.withSeparatePages { body { copier.copy($0) } }
    }

    private mutating func copy(_ record: Record) -> Record {
        guard let message = record.message, message.payload.count < Self.largeBytes else { return record }
        writer.truncate(to: 0)
        record.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        guard let decoded = try? Record.decode(from: &reader, after: previous) else { return record }
        previous = decoded.message
        // Buffers have counted the original's size, which can include fields that are not encoded.
        return decoded.payloadCount == record.payloadCount ? decoded : record
    }
}
