/// The fixed limits and delays of durable consumers. The size limits ensure that a consumer's record can be sent to
/// another node in a single frame.
enum ConsumerLimits {
    // A request that exceeds one of these limits is refused.
    static let nameBytes = 1_024
    static let optionBytes = 1_024
    static let tagBytes = 255
    static let stateBytes = 64 << 10
    static let willBytes = 128 << 10
    /// The maximum total size of the filters and options of a stored consumer.
    static let subscriptionBytes = 128 << 10
    /// The maximum number of topics that a stored consumer can follow. Empty topics do not count.
    static let topics = 20_000
    /// Filters with up to this many levels do not count towards ``deepShapesPerUser``.
    ///
    /// A filter's *shape* is the placement of its wildcards: `a/+/c` and `x/+/z` have the same shape. Each additional
    /// shape makes matching slower. Short filters need no limit, because they have fewer than 200 possible shapes.
    static let shallowLevels = 6
    /// The maximum number of different shapes among one user's filters on one event loop. A filter's *shape* is the
    /// placement of its wildcards. Only filters with more than ``shallowLevels`` levels count.
    static let deepShapesPerUser = 64
    /// The maximum total number of levels in the shapes that count towards ``deepShapesPerUser``. It is lower than the
    /// limit for ordinary subscriptions, because consumers' filters are searched for each message.
    static let deepLevelsPerUser = 1_024
    static let groupsPerConsumer = 100
    /// The maximum number of groups in which one user can have connected members. Admins are exempt.
    static let groupsPerUser = 200
    /// For each user, at most this many consumer groups may match the same topic. Admins are exempt.
    static let overlappingGroupsPerUser = 20
    static let membersPerGroup = 1_000
    /// How many times in a row a group member may change its rights while too many announcements are waiting, or while
    /// its user exceeds the rate for joins. The next change closes the consumer. Only a change within these limits
    /// resets the count.
    static let excessRightsChanges: UInt8 = 2
    /// The maximum size in bytes of the announcement that tells the other nodes about a member of a consumer group. The
    /// announcement includes the user's roles and the token's `topics` claim.
    static let announcementBytes = 16 << 10
    /// The maximum number of ``ConsumerStep``s that a consumer can queue for its subscribe and unsubscribe requests.
    static let steps = 50_000
    /// The maximum number and total size of a consumer's pending deliveries. Once either limit is reached, the consumer
    /// rejects `enqueue` commands, and also messages from the consumer groups that it has joined.
    static let enqueued = (count: 20_000, bytes: 16 << 20)

    /// A client may resume a consumer with fewer rights than the consumer's previous connection had. The node then
    /// checks the client's permission for every subscription of the consumer. If there are more subscriptions than this
    /// limit, the node refuses the client instead.
    static let checkedSubscriptions = 1_000
    /// The maximum number of deliveries that a consumer can have in flight.
    static let window = 1_000
    /// How many messages a consumer may load from the log in addition to those in flight. Further messages remain in
    /// the log.
    static let readAhead = 256
    /// How many messages a group reloads from the log at a time, after it has dropped them from memory. The number is
    /// small, because the group may have to drop most of them again.
    static let reloadedMessages = 16
    /// The maximum size in bytes of the messages that a consumer holds in memory for delivery. At this size, the
    /// consumer stops loading more messages.
    static let windowBytes = 4 << 20
    /// The maximum number of steps that consumer groups may take while the shard handles one input. A step reads or
    /// assigns one message, or visits one topic. Searches for a suitable member count too. This is the initial value of
    /// ``Turn/groupBudget``.
    static let groupStepsPerTurn = 4_096
    /// How many queued steps all consumers together may run while the shard handles one input. A scan counts one step
    /// for each topic name. This is the initial value of ``Turn/queuedStepBudget``.
    static let queuedStepsPerTurn = 8_192
    /// The size limit of a consumer's saved progress. Cursors that do not fit are left out. When the consumer is
    /// resumed, it reads those topics from their oldest message.
    static let progressBytes = 1 << 20
    /// A consumer may take this many bytes of memory even while the node is critically short of memory.
    static let smallBytes = 8 << 10
    /// Decoded progress takes up to about this many times the memory of its stored form.
    static let progressExpansion = 32
    /// How many recent sessions a consumer remembers. With the option ``ConsumerSubscription/skipsOwn``, the consumer
    /// does not deliver messages that were published in these sessions.
    static let sessions = 4

    /// How long a connection with a will keeps its consumer after another connection has asked for it.
    ///
    /// A client often disconnects and reconnects without waiting for the close. The new connection can then overtake
    /// the packet that withdraws the will.
    static let takeoverGrace: Duration = .milliseconds(100)
    /// How long a consumer that has moved to this node waits for messages that have not been replicated here yet. After
    /// this time, the missing messages are reported as lost, and the consumer continues with other messages.
    static let replicationWait: Duration = .seconds(60)
    /// During ``replicationWait``, how often a consumer checks whether the messages have arrived.
    static let replicationPoll: Duration = .milliseconds(50)

    /// The interval for a consumer that waits in several topics. Each poll checks them all, so it grows up to 2 s.
    static func replicationPoll(topics: Int) -> Duration { min(replicationPoll * (1 + topics / 32), .seconds(2)) }

    /// How long a new group member waits for the group to start. If the group has not started by then, the subscription
    /// is refused.
    static let admissionWait: Duration = .seconds(10)
    /// How often a resumed consumer tries to join a group that is full.
    static let rejoinDelay: Duration = .seconds(10)
    /// How long a group waits for an acknowledgement before it gives the message to another member. A member's own
    /// timeout, if it has one, takes precedence.
    static let groupAckTimeout: Duration = .seconds(60)

    /// Throws a refusal if `size` is outside the range.
    static func checkSize(_ size: Int, of subject: String, in range: ClosedRange<Int>) throws(Refusal) {
        guard !range.contains(size) else { return }
        throw .invalidMessage("\(subject) has \(size) bytes; it must have \(range.lowerBound) to \(range.upperBound)")
    }
}
