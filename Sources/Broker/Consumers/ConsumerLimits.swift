/// The fixed limits and delays of durable consumers. The size limits ensure that a consumer's record fits into one
/// frame between nodes.
enum ConsumerLimits {
    // A request that exceeds one of these limits is refused.
    static let nameBytes = 1_024
    static let optionBytes = 1_024
    static let tagBytes = 255
    static let stateBytes = 64 << 10
    static let willBytes = 128 << 10
    /// The maximum total size of the filters and options of a stored consumer.
    static let subscriptionBytes = 128 << 10
    /// The maximum number of topics that a stored consumer can subscribe to. Empty topics do not count towards this
    /// limit.
    static let topics = 20_000
    /// A filter with more levels than this is called *deep*. Only deep filters need a limit on their shapes (the
    /// arrangements of their wildcards), because shorter filters have fewer than 200 possible shapes.
    static let shallowLevels = 6
    /// The maximum number of shapes (arrangements of wildcards) among the deep filters of one user's consumers on one
    /// event loop.
    static let deepShapesPerUser = 64
    static let groupsPerConsumer = 100
    /// The maximum number of groups in which a user who is not an admin can have connected members.
    static let groupsPerUser = 200
    /// The maximum number of one user's groups that can match the same topic.
    static let overlappingGroupsPerUser = 20
    static let membersPerGroup = 1_000
    /// The maximum size of a group member's announcement, which contains the member's roles and its token's `topics`
    /// claim.
    static let announcementBytes = 16 << 10
    /// The maximum number of ``ConsumerStep``s that a consumer can queue for its subscribe and unsubscribe requests.
    static let steps = 50_000
    /// The maximum number and total size of a consumer's pending deliveries. At either limit, the consumer rejects
    /// `enqueue` commands and messages that a group assigns to it.
    static let enqueued = (count: 20_000, bytes: 16 << 20)

    /// The maximum number of subscriptions that are checked when a client resumes a consumer with fewer rights than the
    /// previous client had. If the consumer has more subscriptions, that client cannot resume it.
    static let checkedSubscriptions = 1_000
    /// The maximum number of deliveries that a consumer can have in flight.
    static let window = 1_000
    /// How many messages a consumer may load from the log in addition to those in flight. Further messages remain in
    /// the log.
    static let readAhead = 256
    /// How many messages a group reads from the log at once, after it has freed them to save memory. The number is
    /// small, because the group may have to free most of them again.
    static let reloadedMessages = 16
    /// A consumer stops reading when its deliveries in memory reach this size.
    static let windowBytes = 4 << 20
    /// The initial value of ``Turn/groupBudget``. The groups do the rest of their work after a pause.
    static let groupStepsPerTurn = 4_096
    /// Once a consumer's record has reached this size, the remaining cursors are left out of it. When the consumer is
    /// resumed, it reads each topic without a cursor from the oldest message.
    static let progressBytes = 1 << 20
    /// How many of its most recent sessions a consumer remembers. ``ConsumerSubscription/skipsOwn`` skips the messages
    /// that these sessions published.
    static let sessions = 4

    /// How long a consumer that has moved to this node waits for replication to catch up. Its previous node may have
    /// had messages that this node has not received yet. After this time, those messages are reported as lost.
    static let replicationWait: Duration = .seconds(60)
    /// How often a resumed consumer checks for the missing messages during ``replicationWait``.
    static let replicationPoll: Duration = .milliseconds(50)
    /// How long a new group member waits for the group to start. If the group has not started by then, the subscription
    /// is refused.
    static let admissionWait: Duration = .seconds(10)
    /// How often a resumed consumer tries to join a group that is full.
    static let rejoinDelay: Duration = .seconds(10)
    /// How long a group waits for an acknowledgement before it gives the message to another member. Applies only to
    /// members without a timeout of their own.
    static let groupAckTimeout: Duration = .seconds(60)
}
