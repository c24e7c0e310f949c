/// The fixed limits and delays of durable consumers. Together, the sizes keep a record small enough for one lane frame.
enum ConsumerLimits {
    // A request that exceeds one of these limits is refused.
    static let nameBytes = 1_024
    static let optionBytes = 1_024
    static let tagBytes = 255
    static let stateBytes = 64 << 10
    static let willBytes = 128 << 10
    /// The total size of the filters and options of a stored consumer.
    static let subscriptionBytes = 128 << 10
    /// The maximum number of topics that a stored consumer can subscribe to. Only topics with messages count.
    static let topics = 20_000
    static let groupsPerConsumer = 100
    static let membersPerGroup = 1_000
    /// The size of a group member's announcement, which contains its roles and the topics of its token.
    static let announcementBytes = 16 << 10
    /// The number of unfinished steps of a consumer's subscribe and unsubscribe requests.
    static let steps = 50_000
    /// The number and size of a consumer's deliveries, including those that its protocol has enqueued.
    static let enqueued = (count: 20_000, bytes: 16 << 20)

    /// The largest window.
    static let window = 1_000
    /// How many messages a consumer reads ahead of its window. Further messages remain in the log.
    static let readAhead = 256
    /// A consumer stops reading when its deliveries in memory reach this size.
    static let windowBytes = 4 << 20
    /// Once a record has this size, no further cursors are added to it. After a resume, the topics without a cursor
    /// start at their oldest message.
    static let progressBytes = 1 << 20
    /// How many of a consumer's latest sessions count for ``ConsumerSubscription/skipsOwn``.
    static let sessions = 4

    /// How long a resumed consumer waits for messages that reached its previous node but have not reached this node.
    /// After this time, the messages are reported as lost.
    static let replicationWait: Duration = .seconds(60)
    /// How often a consumer checks whether these messages have arrived.
    static let replicationPoll: Duration = .milliseconds(50)
    /// How long a new group member waits for the group to start. Its subscription is then refused.
    static let admissionWait: Duration = .seconds(10)
    /// How long a group waits for an acknowledgement before it gives the message to another member. Applies only to
    /// members without a timeout of their own.
    static let groupAckTimeout: Duration = .seconds(60)
}
