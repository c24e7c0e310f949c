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
    /// The number of topics with messages that a stored consumer can subscribe to.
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
    /// The size of the deliveries in memory at which a consumer stops reading.
    static let windowBytes = 4 << 20
    /// The size of a record at which no further cursors are added. After a resume, the topics that were left out start
    /// at their oldest message.
    static let progressBytes = 1 << 20
    /// How many of a consumer's latest sessions count for ``ConsumerSubscription/skipsOwn``.
    static let sessions = 4

    /// How long a resumed consumer waits for messages that its previous node had and this node lacks. They are then
    /// reported as lost.
    static let replicationWait: Duration = .seconds(60)
    /// How often a consumer checks whether these messages have arrived.
    static let replicationPoll: Duration = .milliseconds(50)
    /// How long a new group member waits for the group to start. Its subscription is then refused.
    static let admissionWait: Duration = .seconds(10)
    /// When a group gives a message to another member, if the first member has no timeout of its own.
    static let groupAckTimeout: Duration = .seconds(60)
}
