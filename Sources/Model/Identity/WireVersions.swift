/// The range of protocol versions that a node supports for its connections to other nodes.
///
/// Two nodes use the highest version that both support, which lets a cluster be upgraded one node at a time.
///
/// - Version 2: nodes request missing messages of memory topics.
/// - Version 3: presence; removal of members.
/// - Version 4: peer messages between event loops; responders; table rows; schedules; nodes request records that are
///   missing from their logs.
/// - Version 5: nodes report their clocks; the record that deletes a row contains the row's last value.
/// - Version 6: one cursor entry can cover a node's messages across several restarts.
/// - Version 7: the names of deleted topics can be replaced by fingerprints; nodes report who is connected to them.
/// - Version 8: a frame can signal that no publisher is waiting for its records.
/// - Version 9: content types and headers of messages; durable consumers; subscriber counts in presence. Also adds peer
///   messages for Centrifugo offsets, webhooks, commands to a user's connections, and client counts.
/// - Version 10: nodes confirm each other's changes to topics; a node sends its client's rights when it opens a durable
///   consumer.
/// - Version 11: presence entries and requests include the topic's generation and permissions, as known to the sender.
/// - Version 12: each change to a topic's settings includes the topic's owner.
/// - Version 13: a node confirms a private mask only if it also has the record that created the topic.
/// - Version 14: a schedule can have readers.
/// - Version 15: a node that confirms a private mask reports the topic changes that it holds from all origins.
/// - Version 16: a node with a full disk gets deletions of topics ahead of the records that it cannot accept.
/// - Version 17: a node tells its peers that it is short of memory.
/// - Version 18: a node reports how severe its shortage of memory is.
/// - Version 19: nodes report their positions on request, and tell each other which tables get private rows.
/// - Version 20: a node asks its peer whether frames were lost before it resends many bytes.
/// - Version 21: a consumer's will says how its user relates to the will's topic.
/// - Version 22: a will says which version of the topic allowed it.
package struct WireVersions: Hashable, Sendable, CustomStringConvertible {
    /// The lowest supported version.
    package let lowest: UInt8
    /// The highest supported version.
    package let highest: UInt8

    /// The versions that this build supports.
    package static let spoken = WireVersions(2...22)
    /// The first version with presence.
    package static let presence: UInt8 = 3
    /// The first version in which presence includes the subscriber counts of topics.
    package static let occupancy: UInt8 = 9
    /// The first version in which a registry can contain removed members.
    package static let departures: UInt8 = 3
    /// The first version in which an event loop can send messages to the event loops of other nodes.
    package static let peerMessages: UInt8 = 4
    /// The first version with table rows.
    package static let rows: UInt8 = 4
    /// The first version in which a node can ask its peers for records that are missing from its log.
    package static let repairs: UInt8 = 4
    /// The first version in which a registry can contain schedules.
    package static let schedules: UInt8 = 4
    /// The first version in which nodes report their clocks.
    package static let clocks: UInt8 = 5
    /// The first protocol version in which a row's deletion also carries the value that the row had.
    package static let formerRows: UInt8 = 5

    /// The first wire version in which a single cursor entry can stand for several runs of a node. A run lasts from the
    /// node's start until it stops.
    package static let completeRuns: UInt8 = 6
    /// The first version in which nodes may forget the names of deleted topics.
    package static let purges: UInt8 = 7
    /// The first version in which each node reports which users are connected to it.
    package static let users: UInt8 = 7
    /// The first version in which a frame can tell the receiving node that it may delay the sync to disk.
    package static let deferredSyncs: UInt8 = 8
    /// The first version that supports durable consumers.
    package static let consumers: UInt8 = 9
    /// The first version in which a message can have a content type and headers.
    package static let contentTypes: UInt8 = 9
    /// The first version in which nodes confirm each other's changes to topics.
    package static let topicConfirmations: UInt8 = 10
    /// The first wire version in which a request to open a durable consumer includes the client's access rights.
    package static let consumerRights: UInt8 = 10
    /// The first wire version in which presence entries and requests say which version of the topic the sender knows.
    package static let topicVersions: UInt8 = 11
    /// The first wire version in which a dead-letter topic takes a spare generation number when it is deleted and
    /// created again. ``DeadLetterGeneration`` explains spare numbers.
    package static let spareGenerations: UInt8 = 11
    /// The first version in which each change to a topic's settings includes the topic's owner.
    package static let ownersInChanges: UInt8 = 12
    /// The first version in which a node confirms a private mask only if it also has the topic's creation.
    package static let confirmedCreators: UInt8 = 13
    /// The first version in which a schedule can name the readers of its row.
    package static let scheduleReaders: UInt8 = 14
    /// The first version in which a node that confirms a private mask reports the topic changes of all origins.
    package static let topicWriters: UInt8 = 15
    /// The first version in which a node checks a topic's permissions before it applies a deletion that arrives early.
    package static let earlyDeletions: UInt8 = 16
    /// The first version in which a node tells its peers that it is short of memory.
    package static let memoryShortages: UInt8 = 17
    /// The first version in which a node reports how severe its shortage of memory is.
    package static let shortageSeverities: UInt8 = 18
    /// The first version in which a node reports its positions on request, so that its peers can wait for replication.
    package static let barriers: UInt8 = 19
    /// The first version in which a node answers probes for lost frames.
    package static let lossProbes: UInt8 = 20
    /// The first version in which a will includes what is needed to check its permission again when it is due.
    package static let checkedWills: UInt8 = 21
    /// The first version in which a will includes the version of the topic that allowed it.
    package static let versionedWills: UInt8 = 22

    package init(_ range: ClosedRange<UInt8>) {
        lowest = range.lowerBound
        highest = range.upperBound
    }

    package func contains(_ version: UInt8) -> Bool { lowest <= version && version <= highest }

    /// The highest version that both support; nil if there is none.
    package func common(with other: WireVersions) -> UInt8? {
        let common = min(highest, other.highest)
        return common >= max(lowest, other.lowest) ? common : nil
    }

    package var description: String { lowest == highest ? "\(lowest)" : "\(lowest) to \(highest)" }
}
