import Broker
import Journal

/// Derives the limits on stored data from a node's memory. Stored data must never fill the memory, because closing
/// connections does not free this data.
///
/// Topics may use 1/3 of the memory, the log's index 1/4, table rows 1/8, message ids 1/8, and the names of deleted
/// topics 1/32. Even if all shares are full, about 1/8 is left for connections.
package struct MemoryShares {
    /// The memory of a topic with a name of typical length and a few messages, on a node with one event loop.
    private static let topicBytes = 1_200
    /// The extra memory that a topic needs for each additional event loop.
    private static let topicBytesPerLoop = 130
    /// The maximum memory of a normal row. A larger row counts as several rows towards the limit (see `RowSize`).
    private static let rowBytes = 800
    /// The memory of a remembered message id.
    private static let messageIDBytes = 256

    /// The most topics that fit into the memory: ``ShardSettings/topicCeiling``.
    package let topicCeiling: Int
    /// The normal limit on topics: ``ShardSettings/topics``.
    package let topics: Int
    /// The normal limit on rows: ``SequencerSettings/rows``.
    package let rows: Int
    /// The most message ids that the node remembers: ``SequencerSettings/capacity``.
    package let messageIDs: Int
    /// The normal limit on the memory of the log's index, in bytes: ``LogThread/Settings/indexBytes``.
    package let indexBytes: Int
    /// The memory for the names of deleted topics: ``SequencerSettings/deletedNameBytes``.
    package let deletedNameBytes: Int

    /// - Parameter bytes: the setting `limits.memory-bytes`.
    package init(bytes: Int, loops: Int) {
        topicCeiling = bytes / 3 / (Self.topicBytes + Self.topicBytesPerLoop * (loops - 1))
        // Stay well below the ceiling, because users with few topics may exceed the normal limit by 25%. Admins must
        // still be able to create topics after that.
        topics = min(ShardSettings().topics, topicCeiling / 4 * 3)
        // Users with few rows may exceed the normal limit by 25%, which raises 1/10 of the memory to 1/8.
        rows = min(SequencerSettings().rows, bytes / 10 / Self.rowBytes)
        messageIDs = min(SequencerSettings().capacity, bytes / 8 / Self.messageIDBytes)
        // Users with few messages may exceed the normal limit by 25%, which raises 1/5 of the memory to 1/4.
        indexBytes = bytes / 5
        // Allow at least 4 MiB, because the cluster does not purge the names automatically until they take about 4 MB.
        deletedNameBytes = max(bytes / 32, 4 << 20)
    }
}

extension NodeConfiguration {
    /// The limits on stored data; nil if no memory limit is set.
    var memoryShares: MemoryShares? { limits.memoryBytes.map { MemoryShares(bytes: $0, loops: loops) } }
}
