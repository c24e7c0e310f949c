import Model

/// The state that a shard keeps for one connection.
package struct Session {
    let connection: ConnectionID
    /// The session's id. It is the `source` of the messages that the session publishes.
    let name: String
    var principal: Principal
    /// The client's protocol, as shown to operators.
    let dialect: String
    var subscriptions = SmallDictionary<TopicFilter, Subscription>()
    /// Most sessions have no wildcards, and share one empty value.
    private var boxedWildcards = Session.noWildcards
    /// The number of entries in this session's `since` cursors that count towards the limit
    /// ``ShardSettings/ConnectionSettings/pendingCursorEntries``.
    var pendingCursorEntries = 0
    /// The entries of the client's cursors that the feeds hold, and that `pendingCursorEntries` leaves out.
    var freeCursorEntries = 0
    /// The subscriptions that are being set up, by filter.
    var tasks: [TopicFilter: Set<SubscribeTask.ID>] = [:]
    /// The message filters (selectors) of the session's subscriptions. All sessions of a connection share one size
    /// limit for selectors, so the main session keeps track of their total size.
    var selectors = SelectorStore()
    // Keep the small properties together, so that there is no padding between them.
    /// For an additional session, the id of the connection that it belongs to; nil for the connection's main session.
    let root: ConnectionID?
    /// Whether the client has been warned that its token will expire soon.
    var wasWarnedOfExpiry = false
    /// The loop's local sequence number when the session's rights last changed (see ``CatchUpBuffer``).
    var rightsChangedAfter: UInt64 = 0
    /// Whether the connection's outbound queue is over its limit.
    var isCongested = false
    /// True until the client logs in. Until then, the client can only log in, ping or close the connection.
    var isUnauthenticated = false
    /// Whether the session has closed. A closed session stays in memory until ``ClosedSessions`` has removed its
    /// per-topic state (its feeds).
    var isClosed = false
    /// Whether the shard has decided to evict the connection. Set only in the main session.
    var isEvicted = false
    var address: AddressKey = 0
    /// The number of pending consumer requests.
    private var consumerRequestCount: Int32 = 0
    /// Add and remove feeds only with ``addFeed(_:for:)`` and ``removeFeed(for:)``, which update `feedOrder`.
    var feeds = SmallDictionary<TopicIndex, TopicFeed>()
    var feedOrder = FeedOrder()
    /// The number of requests awaiting a reply.
    private(set) var pendingCount = 0
    /// The memory held by pending requests, in bytes. Queued reads and presence lists are counted separately.
    private var heldBytes = 0
    /// The total size of the pending consumer requests. It does not shrink until the last of them is answered.
    private var consumerRequestBytes = 0
    /// How many start positions this session holds. A start position says where in a topic a subscription begins. While
    /// a wildcard subscription is being set up, it holds one for each matching topic. Each queued lookup of a position
    /// in the log also adds 1.
    ///
    /// The limit is ``ShardSettings/ConnectionSettings/pendingStarts``.
    var pendingStarts = 0
    /// The session's reads from the log, running and queued.
    var reads = SessionReads<ReadJob>()
    /// The session's requests for presence lists, running and queued. A list can wait a long time behind presence
    /// events, so these requests have their own queue and do not hold up ``reads``.
    var presenceLists = SessionReads<ReadJob>()
    /// The local sequence number of the session's last write. Most later requests of the session wait until that write
    /// has been delivered to subscribers. This slows down a client whose messages are costly to deliver.
    private(set) var lastWrite: UInt64 = 0
    /// The last result of ``nextItemNumber(at:)``; 0 if there is none.
    private var lastItemNumber: UInt64 = 0

    package init(
        connection: ConnectionID, name: String, principal: Principal, dialect: String = "", root: ConnectionID? = nil
    ) {
        self.connection = connection
        self.name = name
        self.principal = principal
        self.dialect = dialect
        self.root = root
    }

    private static let noWildcards = Boxed(SessionWildcards())

    /// The session's wildcard filters.
    var wildcards: SessionWildcards {
        get { boxedWildcards.value }
        _modify { yield &boxedWildcards.value }
    }

    mutating func noteWrite(_ sequence: UInt64) { lastWrite = max(lastWrite, sequence) }

    /// Returns the next `replyTo` or `ackId`. Each session counts for itself, because a shared counter would show how
    /// much other clients do.
    ///
    /// The first number is pseudorandom. So a number that a client has kept from an earlier connection does not match
    /// a request or message of this one.
    mutating func nextItemNumber(at location: ShardLocation) -> UInt64 {
        if lastItemNumber == 0 {
            var hash = SipHash(key: .init(low: location.origin.node.rawValue, high: location.origin.epoch.rawValue))
            hash.combine(UInt64(location.loop))
            hash.combine(name)
            lastItemNumber = hash.finalize() >> 16
        }
        lastItemNumber += 1
        return lastItemNumber
    }

    /// The session's identity for presence, requests and queue groups.
    var participant: Participant { Participant(connection: connection, session: name, user: principal.user) }

    /// The approximate memory of one subscription, in bytes.
    static let subscriptionBytes = 1_024

    /// The approximate memory of the session in bytes. The estimate counts:
    /// - 1 KiB for each subscription, and more for a wildcard with many levels
    /// - 256 bytes for each topic that the session receives messages from
    /// - 128 bytes for each start position, and 64 to 96 bytes for each entry of a cursor
    /// - 512 bytes for each unanswered request, plus the request's data
    var byteCount: Int {
        let ofSubscriptions =
            (subscriptions.count + tasks.count) * Self.subscriptionBytes + selectors.size + pendingCursorEntries * 64
        let ofFeeds = feeds.count * 256 + freeCursorEntries * 96
        let ofRequests = pendingCount * 512 + pendingStarts * 128 + pendingBytes
        return MemoryLayout<Session>.stride + ofSubscriptions + wildcards.extraBytes + ofFeeds + ofRequests
    }

    /// The memory held by the session's pending requests, in bytes. It is limited by
    /// ``ShardSettings/ConnectionSettings/pendingBytes``.
    var pendingBytes: Int { heldBytes + reads.byteCount + presenceLists.byteCount + consumerRequestBytes }

    mutating func addFeed(_ feed: consuming TopicFeed, for topic: TopicIndex) {
        feeds.updateValue(consume feed, forKey: topic)
        feedOrder.added(topic, to: feeds)
    }

    mutating func removeFeed(for topic: TopicIndex) -> TopicFeed? {
        guard let feed = feeds.removeValue(forKey: topic) else { return nil }
        feedOrder.removed(topic, remaining: feeds.count)
        return feed
    }

    /// Adds a pending request's data to ``pendingBytes``.
    mutating func hold(bytes: Int) { heldBytes += bytes }

    /// Reverses a call to ``hold(bytes:)``.
    mutating func release(bytes: Int) { heldBytes -= bytes }

    /// Counts a request whose reply will be sent later.
    package mutating func deferReply() { pendingCount += 1 }

    /// Counts a deferred reply as sent.
    mutating func completeDeferredReply() { pendingCount -= 1 }

    /// Like ``deferReply()``, for a consumer request that holds `bytes` of data.
    mutating func deferConsumerReply(bytes: Int) {
        deferReply()
        consumerRequestCount += 1
        consumerRequestBytes += bytes
    }

    /// Notes that a consumer request has been answered. `consumerRequestBytes` is reset only when the last request is
    /// answered, because the session does not track the size of each request.
    mutating func completeConsumerReply() {
        completeDeferredReply()
        consumerRequestCount -= 1
        if consumerRequestCount == 0 { consumerRequestBytes = 0 }
    }

    /// The protocol name of sessions that consist of one HTTP request. They cannot subscribe.
    static let requestDialect = "HTTP"

    /// An active subscription.
    struct Subscription {
        let selector: Selector
        /// Whether this node has asked the other nodes to forward the subscription's messages. Only in-memory topics
        /// need this.
        var holdsInterest: Bool
        let presence: Command.PresenceOptions
        let responds: Bool
        /// Whether the subscription belongs to a member of a queue group. The group then decides which messages it
        /// gets.
        let isMember: Bool
        /// Whether the subscription stays open even if its topic does not exist.
        var waitsForTopic = false
        var occupancy: OccupancyOptions = []
        /// Cursors that the client sent with a wildcard subscription, but that cannot be used yet. Each cursor waits
        /// until this event loop knows its topic and the session is allowed to read that topic.
        var pendingCursors: [TopicName: Cursor] = [:]

        /// How much this subscription counts towards the limit
        /// ``ShardSettings/ConnectionSettings/pendingCursorEntries``: 1 for each pending cursor, and 1 for each entry
        /// in those cursors.
        var cursorEntryCount: Int { pendingCursors.entryCount }
    }

    /// A queued read.
    enum ReadJob {
        /// Looks up where a subscription starts. The job can outlive its task, so it must not hold the task's cursor.
        case resolve(SubscribeTask.ID, TopicName, generation: UInt32)
        case follow(TopicIndex)
        /// Answers a client that has asked for messages or for a table row.
        indirect case answer(RequestReference, ReadPurpose, TopicRead)
        /// A client's request to list topics.
        indirect case list(TopicListing)
        /// A client's request for retained messages.
        indirect case retained(RetainedLookup)
        /// A client's request to list who is present in a topic.
        indirect case presence(RequestReference, TopicName)
    }
}

/// A hash of a client's network address, used to enforce limits for each address; 0 if the address is unknown.
package typealias AddressKey = UInt32

/// A session that takes part in presence, requests or queue groups.
package struct Participant {
    package let connection: ConnectionID
    /// The session's id.
    package let session: String
    package let user: String

    package init(connection: ConnectionID, session: String, user: String) {
        (self.connection, self.session, self.user) = (connection, session, user)
    }
}

/// The progress of a ``Command/listTopics(_:)`` command, which goes through the topic names in several steps.
struct TopicListing {
    let list: Command.ListTopics
    let reference: RequestReference
    /// The last topic name that the listing has looked at so far; nil before the first name.
    var last: TopicName?
    var found: [TopicDefinition] = []
    /// Whether more topics follow those in `found`; nil until the scan has ended.
    var hasMore: Bool?
    /// How many names the session has been charged for. The reply waits until this reaches the number of all topics.
    var chargedNames = 0
}
