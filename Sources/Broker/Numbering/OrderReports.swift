import Model

/// Tells the other nodes in which order this loop receives a topic's messages. They need this order to convert a
/// ``Bookmark`` that this node issued into a cursor. Only topics with numbered messages are reported.
package struct OrderReports {
    private var unsent: [TopicName: (generation: UInt32, order: ArrivalOrder)] = [:]
    /// The topics for which a report was sent since the last call to ``renew(_:)``.
    private var reported: Set<TopicName> = []
    /// The topics that are due for a periodic report.
    private var renewals: Set<TopicName> = []
    private var lastSent = MonotonicTime.zero

    /// The minimum time between two reports to the other nodes. If this node fails, its clients resume on another node.
    /// There they may get duplicates of the messages that this node had not reported yet. A short pause means fewer
    /// duplicates.
    private static let pause = Duration.milliseconds(5)
    /// How often this node sends a report for a topic that has subscribers but no new messages. Without these reports,
    /// the peers would forget the order of the topic's messages.
    static let renewalInterval = Duration.seconds(300)

    package init() {}

    /// Starts a report with the topic's current offsets, unless a report for the topic is already waiting to be sent.
    mutating func startReport(_ topic: TopicState, _ turn: inout Turn) {
        guard unsent[topic.name]?.generation != topic.definition.generation else { return }
        if unsent.isEmpty { turn.schedule(.orderReports, at: lastSent + Self.pause) }
        if reported.isEmpty { turn.schedule(.orderRenewal, at: turn.now.monotonic + Self.renewalInterval) }
        unsent[topic.name] = (topic.definition.generation, ArrivalOrder(from: topic.heads))
        reported.insert(topic.name)
    }

    /// Adds a message to the next report. Call this before adding the message to the topic's latest offsets (`heads`).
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

    /// Sends the pending reports to `nodes`. Peers forget a topic's message order unless it is reported regularly, so
    /// this method also repeats the reports of up to `limit` topics.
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
    /// The recently reported orders, indexed first by topic and reporting node, and then by the event loop on that
    /// node.
    private var newer: [Key: [Int: ArrivalOrder]] = [:]
    private var older: [Key: [Int: ArrivalOrder]] = [:]
    private var newerSize = 0
    private var newerSince = MonotonicTime.zero

    /// The limit on the total ``ArrivalOrder/size`` of the entries in `newer`. It corresponds to about 40 MB.
    private static let sizeLimit = 1_000_000
    private static let ageLimit = Duration.seconds(3_600)

    private struct Key: Hashable {
        let topic: TopicName
        let issuer: Partition
    }

    package init() {}

    package mutating func append(
        _ report: ArrivalOrder, of topic: TopicName, from issuer: Partition, loop: Int, at now: MonotonicTime
    ) {
        if newerSize > Self.sizeLimit || now - newerSince > Self.ageLimit {
            (older, newer, newerSize, newerSince) = (newer, [:], 0, now)
        }
        let key = Key(topic: topic, issuer: issuer)
        newerSize -= newer[key]?[loop]?.size ?? 0
        var order = newer[key]?.removeValue(forKey: loop) ?? older[key]?.removeValue(forKey: loop) ?? report
        order.append(report)
        newerSize += order.size
        newer[key, default: [:]][loop] = order
    }

    /// Converts a bookmark to a cursor; nil if no suitable cursor is known. The cursor may point to an earlier message
    /// than the bookmark, but never to a later one.
    package func cursor(of bookmark: Bookmark, in topic: TopicName) -> Cursor? {
        let key = Key(topic: topic, issuer: bookmark.issuer)
        let orders = [newer[key], older[key]].flatMap { ($0 ?? [:]).values }
        return orders.compactMap { $0.cursor(through: bookmark.number) }.max { $0.messageCount < $1.messageCount }
    }
}
