import Model

/// The state that a shard keeps for one connection.
package struct Session {
    let connection: ConnectionID
    /// The session's id. It is the `source` of the messages that the session publishes.
    let name: String
    var principal: Principal
    /// The client's protocol, as shown to operators.
    let dialect: String
    var address: AddressKey = 0
    /// Whether the client was warned that its token will expire soon.
    var wasWarnedOfExpiry = false
    var subscriptions = SmallDictionary<TopicFilter, Subscription>()
    /// The session's wildcard filters.
    var wildcards = SessionWildcards()
    /// The number of cursor entries that the node keeps for this session. It is limited by
    /// ``ShardSettings/pendingCursorEntriesPerConnection``.
    var pendingCursorEntries = 0
    /// The subscriptions that are being set up, by filter.
    var tasks: [TopicFilter: Set<SubscribeTask.ID>] = [:]
    /// The message filters (selectors) of the session's subscriptions. All sessions of a connection share one size
    /// limit for selectors, which the main session tracks.
    var selectors = SelectorStore()
    /// If this is an additional session on a connection (a branch), the id of that connection. Nil for a main session.
    let root: ConnectionID?
    var feeds = SmallDictionary<TopicIndex, TopicFeed>()
    /// Whether the connection's outbound queue is over its limit.
    var isCongested = false
    /// True until the client logs in. In this state, logging in is the only thing that it can do.
    var isUnauthenticated = false
    /// The number of requests awaiting a reply.
    private(set) var pendingCount = 0
    /// The memory held by waiting requests that are not in ``reads``, in bytes.
    private var heldBytes = 0
    /// The number of pending consumer requests, and their total size. `bytes` does not shrink when one request is
    /// answered. It is reset when `count` reaches 0.
    private var consumerRequests = (count: 0, bytes: 0)
    /// The number of start positions that the session's wildcard subscriptions hold during their setup. Each queued
    /// read of a start position also counts as one. See ``ShardSettings/pendingStartsPerConnection``.
    var pendingStarts = 0
    /// The session's reads from the log, running and queued.
    var reads = SessionReads<ReadJob>()
    /// The local sequence number of the last record that the session has written. The session's next request waits
    /// until that record is delivered. This slows down a client whose messages are costly to deliver.
    private(set) var lastWrite: UInt64 = 0

    package init(
        connection: ConnectionID, name: String, principal: Principal, dialect: String = "", root: ConnectionID? = nil
    ) {
        (self.connection, self.name, self.principal) = (connection, name, principal)
        (self.dialect, self.root) = (dialect, root)
    }

    mutating func noteWrite(_ sequence: UInt64) { lastWrite = max(lastWrite, sequence) }

    /// The session's identity for presence, requests and queue groups.
    var participant: Participant { Participant(connection: connection, session: name, user: principal.user) }

    /// The approximate memory of the session in bytes. A subscription takes about 1 KiB, a followed topic about 256
    /// bytes, a start position about 128 bytes, and an unanswered request about 512 bytes plus its data.
    var byteCount: Int {
        let ofSubscriptions = (subscriptions.count + tasks.count) * 1_024 + selectors.size + pendingCursorEntries * 64
        let ofRequests = pendingCount * 512 + pendingStarts * 128 + pendingBytes
        return MemoryLayout<Session>.stride + ofSubscriptions + feeds.count * 256 + ofRequests
    }

    /// The size of the data that waiting requests hold. It is limited by ``ShardSettings/pendingBytesPerConnection``.
    var pendingBytes: Int { heldBytes + reads.byteCount + consumerRequests.bytes }

    /// Counts data that a request holds while it waits.
    mutating func hold(bytes: Int) { heldBytes += bytes }

    /// Stops counting data that was passed to ``hold(bytes:)``.
    mutating func release(bytes: Int) { heldBytes -= bytes }

    /// Counts a request whose reply will be sent later.
    package mutating func deferReply() { pendingCount += 1 }

    /// Counts a deferred reply as sent.
    mutating func completeDeferredReply() { pendingCount -= 1 }

    /// Like ``deferReply()``, for a consumer request that holds `bytes` of data.
    mutating func deferConsumerReply(bytes: Int) {
        deferReply()
        consumerRequests.count += 1
        consumerRequests.bytes += bytes
    }

    /// Counts a consumer's deferred reply as sent. The bytes of consumer requests are released only when all of these
    /// requests are answered, because the answers come in batches and out of order.
    mutating func completeConsumerReply() {
        completeDeferredReply()
        consumerRequests.count -= 1
        if consumerRequests.count == 0 { consumerRequests.bytes = 0 }
    }

    /// The protocol name of sessions that consist of one HTTP request. They cannot subscribe.
    static let requestDialect = "HTTP"

    /// An active subscription.
    struct Subscription {
        let selector: Selector
        /// Whether this node asked the other nodes to forward messages from the memory topics that match the
        /// subscription.
        var holdsInterest: Bool
        let presence: Command.PresenceOptions
        let responds: Bool
        /// Whether the subscription belongs to a member of a queue group. The group then decides which messages it
        /// gets.
        let isMember: Bool
        /// Whether the subscription stays open even if its topic does not exist.
        var waitsForTopic = false
        var occupancy: OccupancyOptions = []
        /// For a wildcard subscription, the client's cursors that cannot be used yet. Their topics match the wildcard,
        /// but either this event loop does not know the topic yet, or the session may not read it.
        var pendingCursors: [TopicName: Cursor] = [:]
        /// The number of entries in this subscription's `since` cursors that count towards
        /// ``ShardSettings/pendingCursorEntriesPerConnection``. The first 128 of each cursor are free, so a cursor with
        /// 130 entries counts as 2. See `Cursor.excessEntryCount`.
        var excessEntryCount = 0

        /// The number of cursor entries that this subscription adds to the session's total. The total is limited by
        /// ``ShardSettings/pendingCursorEntriesPerConnection``.
        var cursorEntryCount: Int { pendingCursors.entryCount + excessEntryCount }
    }

    /// A queued read.
    enum ReadJob {
        case resolve(SubscribeTask.ID, TopicName, generation: UInt32, ReadStart)
        case follow(TopicIndex)
        /// Reads messages or a row for a request of the client.
        indirect case answer(RequestReference, ReadPurpose, TopicRead)
        /// Lists topics for a request of the client.
        indirect case list(TopicListing)
        /// Reads retained messages for a request of the client.
        indirect case retained(RetainedLookup)
        /// Lists who is present in a topic, for a request of the client.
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

/// The progress of a ``Command/listTopics(_:)`` command. The names are checked in several steps.
struct TopicListing {
    let list: Command.ListTopics
    let reference: RequestReference
    /// The last name that was checked; nil if there is none.
    var last: TopicName?
    var found: [TopicDefinition] = []
}
