import Model

/// Tells the other nodes in which order this event loop receives a topic's messages. This applies only to topics with
/// numbered messages.
///
/// A client may resume on another node with a ``Bookmark`` from this node. The other node then uses the reported order
/// to convert the bookmark into a cursor.
package struct OrderReports {
    private var unsent: [TopicName: (generation: UInt32, order: ArrivalOrder)] = [:]
    /// The topics for which a report was sent since the last call to ``renew(_:)``.
    private var reported: Set<TopicName> = []
    /// The topics that are due for a periodic report.
    private var renewals: Set<TopicName> = []
    private var lastSent = MonotonicTime.zero

    /// The minimum time between two reports that tell the other nodes in which order messages arrived here.
    ///
    /// If this node fails, its clients resume on another node. They may then get duplicates of the messages that
    /// arrived after the last report. So a shorter pause means fewer duplicates.
    private static let pause = Duration.milliseconds(5)
    /// The time between two reports for an idle topic that has subscribers. A report tells the peers in which order the
    /// topic's messages arrived. The peers forget that order unless they keep getting reports.
    static let renewalInterval = Duration.seconds(300)

    package init() {}

    /// Begins a new report of the order in which the topic's messages arrive, starting from the topic's current
    /// offsets. Does nothing if the topic already has an unsent report.
    mutating func startReport(_ topic: TopicState, _ turn: inout Turn) {
        guard unsent[topic.name]?.generation != topic.definition.generation else { return }
        if unsent.isEmpty { turn.schedule(.orderReports, at: lastSent + Self.pause) }
        if reported.isEmpty { turn.schedule(.orderRenewal, at: turn.now.monotonic + Self.renewalInterval) }
        unsent[topic.name] = (topic.definition.generation, ArrivalOrder(from: topic.heads))
        reported.insert(topic.name)
    }

    /// Adds a message to the next report.
    ///
    /// Call this before you advance `topic.heads`. A new report uses `topic.heads` as its starting point, so the heads
    /// must not include this message yet.
    package mutating func append(_ partition: Partition, _ offset: UInt64, to topic: TopicState, _ turn: inout Turn) {
        startReport(topic, &turn)
        unsent[topic.name]?.order.append(partition, through: offset)
    }

    /// Schedules another report for each recently reported topic that still has subscribers. Peers forget a topic's
    /// arrival order if it is not reported regularly.
    mutating func renew(_ turn: inout Turn) {
        guard !reported.isEmpty else { return }
        renewals.formUnion(reported)
        reported = []
        turn.schedule(.orderReports, at: lastSent + Self.pause)
    }

    /// Sends the queued reports to `nodes`. Each report says in which order a topic's messages arrived on this node.
    /// Peers forget this information unless it is refreshed regularly, so this method also sends renewals for up to
    /// `limit` topics.
    package mutating func send(
        to nodes: [NodeID], from location: ShardLocation, _ topics: Topics, renewing limit: Int, _ turn: inout Turn
    ) {
        for name in Array(renewals.prefix(limit)) {
            renewals.remove(name)
            if let topic = topics[name], topic.isNumbered, topic.followerCount > 0 { startReport(topic, &turn) }
        }
        for (name, report) in unsent.sorted(by: { $0.key < $1.key }) {
            let issuer = Partition(origin: location.origin, generation: report.generation)
            let message = NumberingMessage.order(name, issuer: issuer, loop: location.loop, report.order)
            for node in nodes { turn.emit(.peerMessage(.numbering(message), to: node, loop: 0)) }
        }
        (unsent, lastSent) = ([:], turn.now.monotonic)
        turn.schedule(.orderReports, at: renewals.isEmpty ? .distantFuture : lastSent + Self.pause)
    }
}

/// Stores the ``ArrivalOrder``s that other nodes have reported. Each one says in which order a node received a topic's
/// messages. Only a node's first event loop stores these reports.
///
/// The orders are kept in two tables, `newer` and `older`. New reports go into `newer`. When `newer` is full or too
/// old, `older` is discarded and `newer` takes its place. In this way, an order that is no longer reported is
/// eventually dropped.
package struct PeerOrders {
    /// The ``ArrivalOrder``s that other nodes have reported recently. The outer key is the topic and the reporting
    /// node. The inner key is the number of an event loop on that node.
    private var newer: [Key: [Int: ArrivalOrder]] = [:]
    private var older: [Key: [Int: ArrivalOrder]] = [:]
    private var newerSize = 0
    /// The approximate memory of the entries in `newer`, beyond what `newerSize` counts.
    private var newerOverheadBytes = 0
    private var newerSince = MonotonicTime.zero

    /// The approximate memory limit of both tables together. The table `newer` is full at half of it.
    private let byteLimit: Int
    /// Whether the node is short of memory. If so, the tables get a fraction of `byteLimit`.
    package var isShortOfMemory = false

    /// The approximate memory of an entry's key and containers, in bytes, without the topic's name.
    private static let entryBytes = 512
    /// The approximate memory for each unit of ``ArrivalOrder/size``, in bytes, including spare capacity.
    private static let unitBytes = 56
    /// The size at which the table `newer` counts as full even below `byteLimit`. The table's size is the sum of
    /// ``ArrivalOrder/size`` over its entries.
    private static let sizeLimit = 1_000_000
    private static let ageLimit = Duration.seconds(3_600)

    private struct Key: Hashable {
        let topic: TopicName
        let issuer: Partition
    }

    package init(byteLimit: Int = .max) { self.byteLimit = byteLimit }

    private var isNewerFull: Bool {
        let bytes: Int = newerSize * Self.unitBytes + newerOverheadBytes
        let limit: Int = byteLimit / (isShortOfMemory ? ShardSettings.bufferDivisorInShortage : 1)
        return newerSize > Self.sizeLimit || bytes > limit / 2
    }

    package mutating func append(
        _ report: ArrivalOrder, of topic: TopicName, from issuer: Partition, loop: Int, at now: MonotonicTime
    ) {
        if isNewerFull || now - newerSince > Self.ageLimit {
            (older, newer, newerSize, newerSince) = (newer, [:], 0, now)
            newerOverheadBytes = 0
        }
        let key = Key(topic: topic, issuer: issuer)
        if newer[key]?[loop] == nil { newerOverheadBytes += Self.entryBytes + topic.text.utf8.count }
        newerSize -= newer[key]?[loop]?.size ?? 0
        var order = newer[key]?.removeValue(forKey: loop) ?? older[key]?.removeValue(forKey: loop) ?? report
        order.append(report)
        newerSize += order.size
        newer[key, default: [:]][loop] = order
    }

    /// Converts a ``Bookmark`` (a message number) to a cursor; nil if no suitable cursor is known. The result can be
    /// inexact: the cursor can be before the bookmarked message, but never after it.
    package func cursor(of bookmark: Bookmark, in topic: TopicName) -> Cursor? {
        let key = Key(topic: topic, issuer: bookmark.issuer)
        let orders = [newer[key], older[key]].flatMap { ($0 ?? [:]).values }
        return orders.compactMap { $0.cursor(through: bookmark.number) }.max { $0.messageCount < $1.messageCount }
    }
}
