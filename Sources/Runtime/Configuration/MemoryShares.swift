import Broker
import Journal

/// Derives the limits on topics and table rows from a node's memory. The node cannot free their memory by itself, so
/// they must never fill it.
///
/// Topics may use half of the memory, and rows a quarter. The rest is for connections and caches.
package struct MemoryShares {
    /// The memory of a topic with a name of typical length and a few messages, on a node with one event loop.
    private static let topicBytes = 1_200
    /// What each further event loop adds to the memory of a topic.
    private static let topicBytesPerLoop = 130
    /// The memory of a row that counts as one (see `RowSize`), with the longest key of such a row.
    private static let rowBytes = 800

    /// The most topics that fit into the memory: ``ShardSettings/topicCeiling``.
    package let topicCeiling: Int
    /// The normal limit on topics: ``ShardSettings/topics``.
    package let topics: Int
    /// The normal limit on rows: ``SequencerSettings/rows``.
    package let rows: Int

    /// - Parameter bytes: the setting `limits.memory-bytes`.
    package init(bytes: Int, loops: Int) {
        topicCeiling = bytes / 2 / (Self.topicBytes + Self.topicBytesPerLoop * (loops - 1))
        // Users with few topics may exceed the normal limit by a quarter. Even then, some room is left for admins.
        topics = min(ShardSettings().topics, topicCeiling / 4 * 3)
        // Users with few rows may exceed the normal limit by a quarter too.
        rows = min(SequencerSettings().rows, bytes / 5 / Self.rowBytes)
    }
}

extension NodeConfiguration {
    /// nil if the memory has no limit.
    var memoryShares: MemoryShares? { limits.memoryBytes.map { MemoryShares(bytes: $0, loops: loops) } }
}
