import Model

/// The limits and defaults of a shard. A client that reaches a limit receives an error message about it.
package struct ShardSettings: Sendable {
    /// The maximum payload of a message, in bytes; default 1 MiB.
    package var messageBytes = 1 << 20
    /// The maximum length of a `messageId`, key or event name, in bytes of UTF-8; default 255.
    package let textBytes = 255
    /// How long a publish can wait for a `stored` or `replicated` acknowledgement; default 5 s.
    package let acknowledgementLimit: Duration = .seconds(5)
    /// How long a new subscription to a memory topic waits for the other nodes; default 2 s. Each node must confirm
    /// that it now forwards the topic's messages.
    package let interestLimit: Duration = .seconds(2)
    /// The longest time that the node waits before it tells a client about skipped messages with a cursor notice;
    /// default 8 s. The protocol promises this notice within 10 s.
    package let cursorNoticeDelay: Duration = .seconds(8)
    /// How far in advance a client is warned that its token will expire; default 30 s.
    package let expiryWarning: Duration = .seconds(30)
    /// The permission mask of a new topic if its creator specifies none. By default, every user can read and publish,
    /// and the owner can do everything.
    package var defaultPermission = PermissionMask.standard
    /// The retention of a new topic if its creator specifies none; default unlimited.
    package var defaultRetention = Retention.unlimited
    /// The maximum number of requests per second on each connection; default nil, no limit. A connection above the
    /// limit is throttled.
    package var requestsPerSecond: Int?
    /// How many requests a connection can send in a burst; default nil, which allows one second's worth.
    package var requestBurst: Int?
    /// How long a connection can exceed its request rate before it is closed with WebSocket code 1008; default 10 s.
    package var excessLimit: Duration = .seconds(10)
    /// How long a client has to authenticate if it connects without a token; default 10 s. After this time, the
    /// connection is closed with code 1008.
    package var firstMessageLimit: Duration = .seconds(10)
    /// The memory for the table writes that wait for row deletions, in bytes; default 64 MiB. See ``RowDeletions``.
    package var waitingWriteBytes = 64 << 20
    /// The memory for ``PeerOrders``, in bytes. By default, only the number of their elements is limited.
    package var peerOrderBytes = Int.max
    /// How many new entries one user can make an event loop announce to the other nodes, while one of them is
    /// short of memory; default 4,096. The loop divides it by the cluster's size. See ``AnnouncementAllowance``.
    package var announcementAllowance = 4_096
    /// How many copies of new wildcards one user can make an event loop send at once; default 1,000,000. Each peer gets
    /// one copy. An eighth of this burst is renewed every second.
    package var wildcardBurst = 1_000_000
    /// While the node is short of memory, these values cap the limits on the loaded messages of groups, and on the read
    /// positions of consumer groups. Defaults 4 and 8 MiB, which are the limits of the smallest node.
    package var groupBytesInShortage = (messages: 4 << 20, positions: 8 << 20)
    /// While the node is short of memory, the limits of the catch-up buffers and of ``PeerOrders`` are divided by this.
    static let bufferDivisorInShortage = 16

    package var connections = ConnectionSettings()
    package var cleanup = CleanupSettings()
    package var reads = ReadSettings()
    package var lag = LagSettings()
    package var queries = QueryQueueSettings()
    package var topics = TopicLimits()
    package var presence = PresenceSettings()
    package var requests = RequestSettings()
    package var groups = GroupSettings()
    package var consumers = ConsumerSettings()

    package init() {}

    /// The limits on what one connection can hold.
    package struct ConnectionSettings: Sendable {
        /// The maximum number of subscriptions per connection, to topics or wildcards; default 10,000.
        package var subscriptions = 10_000
        /// The maximum size of the filters of one subscription, in bytes; default 64 KiB.
        package var selectorBytesPerSubscription = 65_536
        /// The approximate limit on the total size of a connection's subscription filters, in bytes; default 4 MiB. It
        /// bounds the work of checking each message against the filters.
        package var selectorBytes = 4_194_304
        /// The maximum total number of entries in the `since` cursors of one connection; default 100,000. A cursor has
        /// one entry for each partition of a topic.
        ///
        /// Normally, the first 128 entries of each cursor are exempt. But if a wildcard subscription has a separate
        /// cursor for each topic, nothing is exempt during its setup. After the setup, the exemption applies only to
        /// known topics that the client may read.
        package var pendingCursorEntries = 100_000
        /// The maximum number of pending requests per connection; default 10,000.
        package var pendingRequests = 10_000
        /// The approximate memory limit for a connection's pending requests, in bytes; default 32 MiB. Once the limit
        /// is exceeded, new requests are refused.
        package let pendingBytes = 32 << 20
        /// The maximum number of start positions that a connection can hold; default 8,192.
        ///
        /// A wildcard subscription can ask for earlier messages. The node then looks up in the log where to start in
        /// each matching topic. The connection holds these start positions until the subscription is set up. Each
        /// queued lookup also counts as one position. At the limit, further subscriptions of this kind wait.
        package let pendingStarts = 8_192
    }

    /// How an event loop spreads the cleanup after closed sessions. It serves its sockets between two *rounds*.
    package struct CleanupSettings: Sendable {
        /// A closing session loses its subscriptions to named topics at once if it has at most this many; default 64.
        /// The same applies to its feeds, and to the backlogs of its consumer. Subscriptions that are being set up are
        /// cancelled at once if the session has at most this many pending requests.
        package var immediateItems = 64
        /// How many subscriptions of closed sessions one round removes; default 256. It also cancels as many that were
        /// being set up. Closed consumers have rounds of their own, with the same limit.
        package var subscriptionsPerRound = 256
        /// How many feeds of closed sessions, or backlogs of closed consumers, one round removes; default 4,096. A
        /// round of ``FinalSaves`` encodes as many subscriptions and cursors.
        package var feedsPerRound = 4_096
    }

    /// The limits for catching up and for history requests.
    package struct ReadSettings: Sendable {
        /// The maximum number of concurrent reads of the log per connection, including history requests; default 4.
        /// Further reads are queued.
        package var perConnection = 4
        /// The maximum number of messages in a page for a subscriber that is catching up; default 256.
        package var pageMessages = 256
        /// The approximate maximum size of the payloads in a catch-up page, in bytes; default 256 KiB.
        package let pageBytes = 262_144
        /// How many recent messages of a topic are kept in memory while a subscriber is catching up; default 256. The
        /// subscriber needs them because the newest messages may not be in the log yet.
        package var recentMessages = 256
        /// The maximum total payload size of one topic's recent messages (see ``recentMessages``), in bytes; default
        /// 256 KiB.
        package var recentBytes = 262_144
        /// The maximum total size of the recent messages of all topics on one event loop, in bytes; default 32 MiB. At
        /// the limit, the loop drops all its recent messages. Subscribers that are catching up then read from the log
        /// instead.
        package var totalRecentBytes = 32 << 20
        /// The maximum number of messages in a reply to a history request; default 1,000.
        package let historyMessages = 1_000
        /// The approximate maximum size of the payloads in a history reply, in bytes; default 1 MiB.
        package let historyBytes = 1_048_576
    }

    /// The limits on how far an event loop may fall behind with its deliveries. They are measured in *steps*: checking
    /// one message against one subscription is one step. See ``DeliveryLag``.
    package struct LagSettings: Sendable {
        /// A message is costly if checking it against the subscriptions takes at least this many steps; default 16.
        package var costlyChecks = 16
        /// An event loop is overloaded if it does this many steps of work while one record waits for delivery. The
        /// default is 500,000 steps, which take 0.2 to 1 s.
        package var steps = 500_000
        /// An overloaded loop delivers this many messages of a topic directly; default 16. After that, it makes the
        /// subscribers catch up from the log. For just a few messages, direct delivery is cheaper than reading the log.
        package var burstMessages = 16
        /// How much work an overloaded event loop spends on one owner's topics before it treats their subscribers more
        /// strictly; default 4 million steps (see ``DeliveryLag``).
        ///
        /// At first, the loop stops live delivery only to connections that have many subscriptions. Above this limit,
        /// it adds up the subscriptions of all connections of a user. The affected subscribers read from the log
        /// instead.
        package var userSteps = 4_000_000
        /// A lower overload threshold that replaces ``steps`` while the loop's mailbox is filling up; default 65,536.
        /// The loop must react sooner then, because a full mailbox makes the node refuse all writes.
        package let urgentSteps = 65_536
        /// How long one user's messages to that user's own connections may delay a record; nil, the default, for no
        /// limit. See ``DelayLimiter``.
        package var delayLimit: Duration?
    }

    /// The limits for SQL queries.
    package struct QueryQueueSettings: Sendable {
        /// The maximum number of concurrent queries per connection; default 4. Further queries are queued.
        package var perConnection = 4
        /// The maximum number of queued queries per connection; default 100. Further queries are refused.
        package var waitingPerConnection = 100
        /// The maximum total size of a connection's queued queries (text and parameters), in bytes; default 1 MiB. An
        /// empty queue accepts one query of any size.
        package var waitingBytesPerConnection = 1 << 20
    }

    /// The limits on the number of topics, and on work that covers many topics.
    package struct TopicLimits: Sendable {
        /// The maximum number of topics in the cluster; default 1,000,000. The cluster can exceed this limit in three
        /// cases:
        /// - By up to 25%, if the owner of the new topic has few topics so far (less than 5% of the limit).
        /// - By up to 25%, if an admin creates a topic implicitly, for example by publishing to it.
        /// - Up to ``ShardSettings/TopicLimits/ceiling``, if an admin creates a topic explicitly.
        package var limit = 1_000_000
        /// The maximum number of topics that fit into the node's memory; default unlimited. Even admins cannot exceed
        /// it.
        package var ceiling = Int.max
        /// The maximum number of topics in a reply to a list request; default 10,000.
        package let listed = 10_000
        /// How many topics an event loop processes in one iteration when it expands wildcards, rechecks permissions,
        /// or saves or resumes a consumer; default 256, which takes about a millisecond.
        package var perTurn = 256
        /// How many topic names the shard scans for one connection's list requests before it pauses to serve other
        /// connections; default 10,000. The request that reaches the limit can exceed it by as many names again.
        package var namesPerTurn = 10_000
    }

    /// The limits and delays for presence and typing indicators.
    package struct PresenceSettings: Sendable {
        /// The maximum number of presence entries on one event loop; default 20,000. A connection uses one entry each
        /// time it becomes present in a topic, registers as a responder, or joins a group.
        ///
        /// When the limit is reached, users who hold less than 5% of it may still add entries. The total can then
        /// exceed the limit by up to 25%.
        package var perLoop = 20_000
        /// The maximum number of topics whose subscribers a node counts (``Occupancy``); default 250,000. A topic
        /// counts once for each event loop on which it has subscribers.
        package var countedTopics = 250_000
        /// The maximum number of topics in which a connection can be present; default 1,000.
        package var perConnection = 1_000
        /// The maximum size of a presence member's `state`, in bytes of JSON; default 1 KiB.
        package let stateBytes = 1_024
        /// The maximum number of present members that are reported to clients individually; default 200. For a topic
        /// with more members, clients get only the count.
        package var listedMembers = 200
        /// The maximum number of members in a presence list, for a subscriber that uses
        /// ``OccupancyOptions/observesUsers``; default 10,000. For other subscribers, the limit is ``listedMembers``.
        package let listedMembersOfUsers = 10_000
        /// How often clients get the member count of a large topic; default once per second. A topic is large if it has
        /// more than ``listedMembers`` members.
        package let countDelay: Duration = .seconds(1)
        /// How long a user counts as typing after the last typing notification; default 8 s. The protocol promises at
        /// most 10 s.
        package let typingLimit: Duration = .seconds(8)
        /// The maximum number of topics in which one connection can show a typing indicator at the same time; default
        /// 16.
        package let typingsPerConnection = 16
    }

    /// The limits for requests to responders.
    package struct RequestSettings: Sendable {
        /// The maximum number of requests to responders that a connection can have in flight; default 100.
        package var perConnection = 100
        /// The maximum number of requests that can be waiting for a responder's answer; default 10,000. All connections
        /// of an event loop share this limit.
        package let perLoop = 10_000
        /// The maximum total size of a loop's in-flight requests, in bytes; default 64 MiB.
        package var bytesPerLoop = 64 << 20
        /// The maximum number of unanswered requests per responder; default 1,000. This is also the maximum number of
        /// unacknowledged queue group messages per connection.
        package var openPerConnection = 1_000
        /// The maximum total size of the replies to one request, in bytes; default 4 MiB. This is also the maximum
        /// total size of the replies that can be queued for a slow client.
        package var replyBytes = 4 << 20
        /// How long a responder's node can be unreachable before the requests sent to that responder fail; default 5 s.
        package let cutOffLimit: Duration = .seconds(5)
        /// The maximum timeout of a request; default 5 min.
        package let longestTimeout: Duration = .seconds(300)
    }

    /// The limits and delays for queue groups.
    package struct GroupSettings: Sendable {
        /// Limits the number of queue groups with acknowledgements in the cluster; default 1,000. An ordinary user can
        /// create up to half that number. Once the cluster is at the limit, only two kinds of user can create more:
        /// admins, and users who have created few groups so far.
        package var limit = 1_000
        /// The maximum number of queue groups per topic; default 100. Only groups whose members acknowledge messages
        /// count. A user without the right to manage the topic can create at most half that number.
        package var perTopic = 100
        /// How many queue groups without acknowledgements a user can join, per topic and event loop; default 128. Each
        /// group needs memory for each message that waits for its members.
        package var joinedPerTopic = 128
        /// How many queue groups without acknowledgements a user can join per event loop, in all topics together. By
        /// default, only the limit on presence entries applies.
        package var joinedPerUser = Int.max
        /// The maximum number of messages that a queue group keeps in memory until a member is free; default 256.
        /// Further messages remain in the log.
        package var waiting = 256
        /// The maximum total size of the messages that a queue group keeps in memory, in bytes; default 1 MiB.
        package var waitingBytes = 1 << 20
        /// The maximum total size of the messages that all queue groups of one event loop keep in memory, in bytes;
        /// default 32 MiB. Above it, groups unload messages, and later read them from the log again. Disk topics and
        /// memory topics each have a limit of this size.
        package var memoryBytes = 32 << 20
        /// How many messages the queue groups of one user may track on one event loop, waiting or in flight; default
        /// 32,768. Once the user reaches this limit, the user's groups get lower limits: 8 for ``waiting``, and 2 for
        /// ``window``.
        package var entriesPerUser = 32_768
        /// The maximum number of log reads that the queue groups of one event loop run at once; default 16. A read that
        /// has run for a second no longer counts towards this limit.
        package var concurrentReads = 16
        /// The maximum number of unacknowledged messages per member of a queue group; default 64.
        package var window = 64
        /// The maximum total size of the unacknowledged messages per member of a queue group, in bytes; default 1 MiB.
        /// A member with no unacknowledged messages can receive one message of any size.
        package let windowBytes = 1 << 20
        /// How many times a message is delivered before it becomes a dead letter; default 5.
        package var attempts = 5
        /// How long a group member is paused after it first declines a message (``MemberThrottles``); default 200 ms.
        package let pause: Duration = .milliseconds(200)
        /// The maximum delay before a group's progress is written to `$groups`; default 1 s. After a crash, messages
        /// acknowledged since the last write are redelivered.
        package let recordDelay: Duration = .seconds(1)
        /// How long a group waits before it retries a failed read or write; default 1 s.
        package let retryDelay: Duration = .seconds(1)
        /// How long to wait after a node starts or stops before queue group work is redistributed among the nodes;
        /// default 1 s.
        package let takeoverDelay: Duration = .seconds(1)
        /// The longest time that a node waits before it redistributes the work of queue groups; default 5 s. Normally
        /// it waits until no node has started or stopped for ``takeoverDelay``. If nodes keep restarting, that may
        /// never happen.
        package let takeoverTimeout: Duration = .seconds(5)
        /// How long a node waits after its own start before it takes over work for queue groups; default 5 s. This is
        /// longer than ``takeoverDelay``, because the node must first discover its peers.
        package let firstTakeover: Duration = .seconds(5)
        /// The node saves an unchanged queue group again after this many new records in the topic `$groups`; default
        /// 10,000. Otherwise the group would be lost when `$groups` deletes its old records.
        package var refreshInterval: UInt64 = 10_000
        /// How long a group without members is remembered; default 14 days.
        package let lifetime: Duration = .seconds(14 * 86_400)
        /// How long the cluster keeps a group that has no members and has never processed a message; default 1 h. Does
        /// not apply to groups that the topic's owner created.
        package let unusedLifetime: Duration = .seconds(3_600)
        /// If an acknowledgement cannot be sent to another node, it is kept and sent again later. This is the maximum
        /// number that are kept; default 10,000.
        package let acknowledgementRetries = 10_000
    }

    /// The limits for consumers and consumer groups.
    package struct ConsumerSettings: Sendable {
        /// The maximum number of stored consumers in the cluster; default 200,000. A user who is not an admin can have
        /// at most half that number.
        package var limit = 200_000
        /// The maximum total size of the stored consumers' records, in bytes; default 256 MiB. Every node keeps the
        /// records in memory.
        package var bytes = 256 << 20
        /// How many bytes of messages one event loop may keep in memory for the consumer groups of one user; default 32
        /// MiB. Further messages are read from the log when a member has room for them.
        package var groupMessageBytes = 32 << 20
        /// The memory limit for the cursors of one user's consumer groups on one event loop, in bytes; default 64 MiB.
        /// A group is suspended if the user's other groups have already used up this memory. A group that uses at most
        /// 1/256 of the limit is never suspended.
        package var groupPositionBytes = 64 << 20
    }
}
