import Broker
import Clustering
import Journal

/// Divides a node's memory among the kinds of stored data. When memory runs low, the node can close connections, but
/// that does not shrink the stored data. So each kind of data needs its own limit.
///
/// Topics may use 1/3 of the memory, the log's index 1/4, table rows 1/8, message ids 1/8, and the names of deleted
/// topics 1/32. Even if all shares are full, about 1/8 is left for everything else, including connections.
///
/// The limits on stored consumers also depend on the memory, but consumers have no share of their own. They use memory
/// that the other kinds leave free. The same goes for the messages that queue groups and consumer groups keep, for
/// the history of memory topics, and for the queues between threads.
package struct MemoryShares {
    /// How many bytes of memory one topic uses. This assumes a name of typical length, a few messages, and a node with
    /// one event loop.
    private static let topicBytes = 1_200
    /// The extra memory that a topic needs for each additional event loop.
    private static let topicBytesPerLoop = 130
    /// The bytes of memory budgeted for one table row. A row with a long key or many readers needs more, so it counts
    /// as several rows towards the row limit (see `RowSize`).
    private static let rowBytes = 800
    /// The bytes needed to remember one message id.
    private static let messageIDBytes = 256
    /// The node allows one stored consumer per 20 KiB of memory. This leaves a wide margin, even if every consumer uses
    /// the full 4 KiB of saved state that it is guaranteed.
    private static let bytesPerConsumer = 20 << 10
    /// Dividing ``groupBytes`` by this value gives the number of messages that one user's queue groups may track.
    private static let bytesPerGroupEntry = 1 << 10
    /// A user may join one queue group per 48 KiB of memory. A group needs only several KB, but the node also keeps the
    /// groups that were joined on its peers.
    private static let bytesPerJoinedGroup = 48 << 10
    /// A node counts the subscribers of one topic per 4 KiB of memory. Each of its peers needs about 1 KB for the
    /// topic, and cannot refuse it.
    private static let bytesPerCountedTopic = 4 << 10

    /// The hard limit on the number of topics: ``ShardSettings/TopicLimits/ceiling``.
    package let topicCeiling: Int
    /// The soft limit on the number of topics: ``ShardSettings/TopicLimits/limit``.
    package let topics: Int
    /// The soft limit on the number of table rows: ``SequencerSettings/rows``.
    package let rows: Int
    /// The maximum number of message ids that the node remembers (see ``SequencerSettings/capacity``).
    package let messageIDs: Int
    /// The soft limit on the memory of the log's index, in bytes: ``LogThread/Settings/indexBytes``.
    package let indexBytes: Int
    /// The memory for the names of deleted topics: ``SequencerSettings/deletedNameBytes``.
    package let deletedNameBytes: Int
    /// The most stored consumers: ``ShardSettings/ConsumerSettings/limit``.
    package let consumers: Int
    /// The memory for the contents of stored consumers: ``ShardSettings/ConsumerSettings/bytes``.
    package let consumerBytes: Int
    /// The memory for the messages of groups on each event loop: ``ShardSettings/GroupSettings/memoryBytes`` and
    /// ``ShardSettings/ConsumerSettings/groupMessageBytes``.
    package let groupBytes: Int
    /// The most messages that one user's queue groups track on each event loop:
    /// ``ShardSettings/GroupSettings/entriesPerUser``.
    package let groupEntries: Int
    /// The kernel's memory for one socket's unsent output: ``FrontSettings/OutputSettings/socketBytes``.
    package let socketBytes: Int?
    /// The kernel's memory for the output of closed connections: ``FrontSettings/OutputSettings/lingeringBytes``.
    package let lingeringBytes: Int
    /// The memory for the history of all memory topics: ``LogSettings/ringsBytes``.
    package let ringsBytes: Int
    /// The limit of each queue of new records: ``EngineSettings/backlogBytes`` and ``LogThread/Settings/backlogLimit``.
    package let backlogBytes: Int
    /// The size of the unsynced records at which peers must stop sending: ``ReplicationSettings/unsyncedBytes``.
    package let unsyncedBytes: Int
    /// The memory for the messages that wait for each event loop: ``FrontSettings/queueBytes``.
    package let loopQueueBytes: Int
    /// The memory for the read positions of one user's consumer groups on each event loop:
    /// ``ShardSettings/ConsumerSettings/groupPositionBytes``.
    package let groupPositionBytes: Int
    /// The most queue groups that one user can join on each event loop: ``ShardSettings/GroupSettings/joinedPerUser``.
    package let joinedGroups: Int
    /// The memory for the order in which messages reached other nodes: ``ShardSettings/peerOrderBytes``.
    package let peerOrderBytes: Int
    /// The memory for one user's queries: ``QuerySettings/memoryPerUser``. All users together get twice as much.
    package let queryBytes: Int
    /// The most topics whose subscribers the node counts: ``ShardSettings/PresenceSettings/countedTopics``.
    package let countedTopics: Int
    /// The size of a log file: ``LogSettings/segmentBytes``.
    package let segmentBytes: Int
    /// The memory for the results that one connection collects: ``FrontSettings/collectedBytes``.
    package let collectedBytes: Int
    /// What one user may store while a node is short of memory: ``SequencerSettings/allowanceBytes``.
    package let allowanceBytes: Int
    /// What one user may announce while a peer is short of memory: ``ShardSettings/announcementAllowance``.
    package let announcementAllowance: Int
    /// How many copies of new wildcards one user may cause at once: ``ShardSettings/wildcardBurst``.
    package let wildcardBurst: Int

    /// - Parameter bytes: the setting `limits.memory-bytes`.
    package init(bytes: Int, loops: Int) {
        topicCeiling = bytes / 3 / (Self.topicBytes + Self.topicBytesPerLoop * (loops - 1))
        // `topics` is a soft limit, and `topicCeiling` is the hard limit. Users with few topics may exceed the soft
        // limit by 25%. Cap it at 3/4 of the hard limit, so that admins can create topics even then.
        topics = min(ShardSettings().topics.limit, topicCeiling / 4 * 3)
        // Rows may use 1/8 of the memory. The limit `rows` is only 1/10, because users with few rows may exceed it by
        // 25% (1/10 × 1.25 = 1/8).
        rows = min(SequencerSettings().rows, bytes / 10 / Self.rowBytes)
        messageIDs = min(SequencerSettings().capacity, bytes / 8 / Self.messageIDBytes)
        // The index may use 1/4 of the memory. It can grow 25% beyond `indexBytes`, so set `indexBytes` to 1/5 (1/5 ×
        // 1.25 = 1/4). Only the topics of very small owners can take it further (see `IndexShortage`).
        indexBytes = bytes / 5
        // Allow at least 4 MiB. The cluster purges the names of deleted topics only once they take up about 4 MB. With
        // a lower limit, the purge would never start.
        deletedNameBytes = max(bytes / 32, 4 << 20)
        consumers = min(ShardSettings().consumers.limit, bytes / Self.bytesPerConsumer)
        consumerBytes = min(ShardSettings().consumers.bytes, bytes / 4)
        // Allow at least 4 MiB. That is enough for one group's queue, plus the unacknowledged messages of a few
        // members.
        groupBytes = min(ShardSettings().groups.memoryBytes, max(bytes / 8 / loops, 4 << 20))
        // Allow at least 16,384 messages, which is enough for 256 members with 64 unacknowledged messages each. If a
        // user's groups exceed `groupEntries`, their members get only 2 messages at a time.
        groupEntries = max(groupBytes / Self.bytesPerGroupEntry, 16_384)
        // One broadcast can fill all sockets before the memory guard reacts. From 8 GiB on, Linux's own limit of 4 MiB
        // for each socket is low enough.
        socketBytes = bytes < 8 << 30 ? max(bytes / 2_048, 128 << 10) : nil
        lingeringBytes = bytes / 32
        // Give the ring buffers at least 8 MiB. Each user's share is one eighth of `ringsBytes`, and that share must be
        // large enough for the full history of one memory topic.
        ringsBytes = min(LogSettings().ringsBytes, max(bytes / 8, 8 << 20))
        // Compaction and repair build a segment's new file in memory, together with the location of each message.
        segmentBytes = min(LogSettings().segmentBytes, max(bytes / 8, 8 << 20))
        // The queues of the log, the event loops and the control plane hold the same records, so one share covers all.
        backlogBytes = min(LoopMailboxes.defaultLimit, max(bytes / 8, 16 << 20))
        // This node's own publishers stop at `backlogBytes`. Leave some room for the records of peers.
        unsyncedBytes = min(ReplicationSettings().unsyncedBytes, backlogBytes + backlogBytes / 4)
        // Allow at least 8 MiB, which is twice the size of the longest answer to a request.
        loopQueueBytes = min(FrontSettings.defaultQueueBytes, max(bytes / 8 / loops, 8 << 20))
        // Allow at least 8 MiB, so that one group with 20,000 topics leaves room for the user's other groups.
        groupPositionBytes = min(ShardSettings().consumers.groupPositionBytes, max(bytes / 8 / loops, 8 << 20))
        joinedGroups = max(bytes / loops / Self.bytesPerJoinedGroup, 256)
        peerOrderBytes = bytes / 16
        // All users together may add four times each allowance. A peer needs about 1 KiB for an announcement.
        allowanceBytes = bytes / 64
        announcementAllowance = allowanceBytes / loops / 1_024
        // A copy takes about 512 bytes. So a burst on all loops of all nodes takes a sixteenth of each node's memory.
        wildcardBurst = bytes / 16 / 512 / loops
        countedTopics = min(ShardSettings().presence.countedTopics, bytes / Self.bytesPerCountedTopic)
        // A response is built and framed in one step, which briefly takes about three times its size. All loops can do
        // so at once. Use whole MiB, because errors name the limit in that unit.
        collectedBytes = max(bytes / 8 / max(loops, 2) / (1 << 20), 4) << 20
        // Queries run in processes of their own, so they use what a container has beyond `bytes`: by default, a third
        // more. Allow at least 16 MiB, so that a query can handle the largest messages.
        queryBytes = min(QuerySettings().memoryPerUser, max(bytes / 8, 16 << 20))
    }

    /// The default of `limits.queries`: one query per 16 MiB of memory, from 16 to 64. Each query has a process, which
    /// needs memory that ``queryBytes`` does not count.
    static func defaultQueries(bytes: Int) -> Int { min(QuerySettings().queries, max(bytes >> 24, 16)) }
}

extension NodeConfiguration {
    /// The limits on stored data; nil if no memory limit is set.
    var memoryShares: MemoryShares? { limits.memoryBytes.map { MemoryShares(bytes: $0, loops: loops) } }
}
