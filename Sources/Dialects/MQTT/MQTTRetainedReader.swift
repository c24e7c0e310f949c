import Broker
import DequeModule
import Model

/// Sends the retained messages for new subscriptions, one page at a time. The next page is read only after the previous
/// page has been sent, so the node needs little memory for a slow client.
struct MQTTRetainedReader {
    /// The maximum number of subscriptions that can wait for their retained messages. A client that exceeds this limit
    /// is disconnected.
    private static let waitingLimit = 10_000

    private var waiting = Deque<(subscription: MQTTSubscriptions.Granted, after: TopicName?)>()
    /// The subscription for which a page of retained messages is being read; nil if no read is running.
    @Indirect private var current: MQTTSubscriptions.Granted?
    /// The subscriptions that still need their retained messages. A cancelled subscription is removed from this set.
    private var wanted: Set<ConsumerSubscription.ID> = []
    /// The number of retained messages that are queued for the client but not yet sent. They queue up while the client
    /// has too many unacknowledged deliveries.
    private var enqueued = 0
    /// Whether the client's packets must wait for the running read: the first page of a No Local subscription. If the
    /// client replaced a retained message during that read, it would get neither the old message nor the new one.
    private(set) var blocksInput = false

    /// The approximate memory of the waiting subscriptions, in bytes. A client can repeat one subscription thousands of
    /// times, and the broker counts it only once.
    var heldBytes: Int { waiting.count * 512 }

    /// Whether all retained messages have been sent.
    var isFinished: Bool { current == nil && enqueued == 0 && waiting.isEmpty }

    mutating func append(_ subscription: MQTTSubscriptions.Granted, _ turn: inout MQTTTurn) throws(MQTTFailure) {
        guard waiting.count < Self.waitingLimit else {
            throw MQTTFailure(.quotaExceeded, "at most \(Self.waitingLimit) subscriptions may await retained messages")
        }
        waiting.append((subscription, nil))
        wanted.insert(subscription.id)
        readNext(&turn)
    }

    mutating func cancel(_ id: ConsumerSubscription.ID) { wanted.remove(id) }

    mutating func send(_ page: RetainedPage, at now: WallTime, _ turn: inout MQTTTurn) {
        defer { readNext(&turn) }
        blocksInput = false
        guard let subscription = current.take(), wanted.contains(subscription.id) else { return }
        if let next = page.next { waiting.prepend((subscription, next)) }
        for retained in page.messages {
            if !subscription.usesFanOut {
                let published = retained.message.header(MQTTHeader.qos)?.first.flatMap(MQTTQoS.init(rawValue:))
                let (qos, tag) = (min(published ?? .exactlyOnce, subscription.options.qos), subscription.options.stored)
                turn.request(.consumer(.enqueue(retained.row, qos.guarantee, tag: tag)), for: .retained)
                enqueued += 1
            } else if var packet = MQTTPacket.Publish(retained.message, for: turn.encoder, at: now) {
                packet.isRetained = true
                turn.send(turn.encoder.publish(packet))
            }
        }
    }

    /// Called when one of the retained messages in the client's queue has been delivered or dropped. When none is left
    /// in the queue, starts the next read.
    mutating func dequeued(_ turn: inout MQTTTurn) {
        enqueued = max(0, enqueued - 1)
        readNext(&turn)
    }

    private mutating func readNext(_ turn: inout MQTTTurn) {
        while current == nil, enqueued == 0 {
            guard let next = waiting.popFirst() else {
                // An emptied queue would keep its memory.
                waiting = []
                return wanted.removeAll()
            }
            guard wanted.contains(next.subscription.id) else { continue }
            current = next.subscription
            blocksInput = next.subscription.options.isNoLocal && next.after == nil
            turn.request(.retained(next.subscription.id.filter, after: next.after), for: .retained)
        }
    }
}
