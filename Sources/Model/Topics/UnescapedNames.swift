import Synchronization

/// A cache of recent results of ``TopicName/unescaped``.
///
/// Unescaping a name takes up to 100 µs, and some protocols need the result for each receiver of a message.
final class UnescapedNames: Sendable {
    static let shared = UnescapedNames()

    /// The number of entries. A name's hash selects its entry, so a new name can replace any other.
    private static let capacity = 256

    private struct Entry {
        var escaped = ""
        var original = ""
    }

    private let entries = Mutex([Entry](repeating: Entry(), count: UnescapedNames.capacity))

    /// Returns the original name of `topic`. Calls `unescape` if it is not in the cache.
    func name(of topic: TopicName, unescape: () -> String) -> String {
        let index = Int(topic.shortHash) % Self.capacity
        let entry: Entry = entries.withLock { $0[index] }
        // Different Unicode spellings of a name are equal, but their results can differ.
        if entry.escaped.hasSameBytes(as: topic.text) { return entry.original }
        let added = Entry(escaped: topic.text, original: unescape())
        entries.withLock { $0[index] = added }
        return added.original
    }
}
