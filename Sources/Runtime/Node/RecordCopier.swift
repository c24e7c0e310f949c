import Model

/// Moves messages to new memory, so that the allocator can free their old pages. See ``FragmentationWatch``.
///
/// A node that is short of memory also moves each new message, so that no long-lived data shares its pages.
struct RecordCopier {
    private var writer = ByteWriter()
    /// The last copy. The next one shares its names if they are equal.
    private var previous: Message?

    /// Calls `body` with a function that returns an equal record in densely packed memory.
    static func withCopying<Value>(_ body: ((Record) -> Record) -> Value) -> Value {
        var copier = RecordCopier()
        return ProcessHeap.withSeparatePages { body { copier.copy($0) } }
    }

    private mutating func copy(_ record: Record) -> Record {
        // A large payload has pages of its own, but the other fields of its message do not.
        guard record.message != nil else { return record }
        writer.truncate(to: 0)
        record.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        guard let decoded = try? Record.decode(from: &reader, after: previous) else { return record }
        previous = decoded.message
        // Buffers have counted the original's size, which can include fields that are not encoded.
        return decoded.payloadCount == record.payloadCount ? decoded : record
    }
}
