import Broker
import Journal

/// Derives the limits on stored data from a node's memory. This data must never fill the memory, because the node
/// cannot free it by closing connections.
///
/// Topics may use a third of the memory, the log's index a quarter, rows an eighth, message ids an eighth, and the
/// names of deleted topics 1/32. Even if all shares are full, about an eighth is left for connections.
package struct MemoryShares {
    /// The memory of a topic with a name of typical length and a few messages, on a node with one event loop.
    private static let topicBytes = 1_200
    /// What each further event loop adds to the memory of a topic.
    private static let topicBytesPerLoop = 130
    /// The memory of the largest row that counts only once towards the limit (see `RowSize`).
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
        // Users with few topics may exceed the normal limit by a quarter. Even then, some room is left for admins.
        topics = min(ShardSettings().topics, topicCeiling / 4 * 3)
        // Users with few rows may exceed the normal limit by a quarter too.
        rows = min(SequencerSettings().rows, bytes / 10 / Self.rowBytes)
        messageIDs = min(SequencerSettings().capacity, bytes / 8 / Self.messageIDBytes)
        // Users with few messages may exceed the normal limit by a quarter.
        indexBytes = bytes / 5
        // The names need 4 MB before the cluster purges them by itself.
        deletedNameBytes = max(bytes / 32, 4 << 20)
    }
}

extension NodeConfiguration {
    /// nil if the memory has no limit.
    var memoryShares: MemoryShares? { limits.memoryBytes.map { MemoryShares(bytes: $0, loops: loops) } }
}
