import Model

/// Deliveries to members of queue groups and consumer groups, held back until this node has the latest topic changes.
///
/// Deliveries and topic changes travel between nodes separately. A delivery can therefore arrive before a change that
/// the publishing node made earlier, such as making the topic private. The delivery waits here until that change
/// arrives.
package struct HeldDeliveries {
    /// The maximum number of deliveries that wait on one event loop.
    static let countLimit = 4_096
    /// The maximum total size of the deliveries that wait on one event loop, in bytes. At this limit, the node declines
    /// further deliveries.
    static let byteLimit = 16 << 20
    /// How long a delivery may wait for a topic change that has not reached this node yet. After this time, the node
    /// declines the delivery.
    static let timeLimit: Duration = .milliseconds(50)
    /// How often the event loop checks whether a waiting delivery can proceed.
    static let checkInterval: Duration = .milliseconds(1)

    package enum Delivery {
        case queueGroup(GroupDelivery)
        case consumerGroup(ConsumerID, ConsumerKey, ConsumerMessage.Assignment, Record, isRedelivery: Bool)

        var record: Record {
            switch self {
            case .queueGroup(let work): work.item.record
            case .consumerGroup(_, _, _, let record, _): record
            }
        }
    }

    package struct Entry {
        let delivery: Delivery
        package let deadline: MonotonicTime

        package init(delivery: Delivery, deadline: MonotonicTime) {
            self.delivery = delivery
            self.deadline = deadline
        }
    }

    /// The waiting deliveries, oldest first. ``removeWork(for:in:)`` leaves nil entries. They count towards
    /// ``countLimit`` until the next check.
    private var entries: [Entry?] = []
    private var count = 0
    private var bytes = 0
    /// The positions of the deliveries of queue groups in `entries`, by receiver and topic.
    private var positions: [ConnectionID: [TopicName: [Int]]] = [:]
    /// The nodes (as id and epoch) on which the waiting messages were published.
    package private(set) var origins: Set<Origin> = []

    package init() {}

    package var isEmpty: Bool { count == 0 }

    package var isFull: Bool { entries.count >= Self.countLimit || bytes >= Self.byteLimit }

    /// The topics of the waiting messages.
    var topics: Set<TopicName> { Set(entries.compactMap { $0?.delivery.record.message?.topic }) }

    package mutating func append(_ entry: Entry) {
        if case .queueGroup(let work) = entry.delivery {
            positions[work.connection, default: [:]][work.key.topic, default: []].append(entries.count)
        }
        entries.append(entry)
        count += 1
        bytes += entry.delivery.record.payloadCount
        origins.insert(entry.delivery.record.origin)
    }

    /// Removes and returns the deliveries of queue groups to one connection, in the order of arrival.
    ///
    /// - Parameter topic: nil for all topics.
    package mutating func removeWork(for connection: ConnectionID, in topic: TopicName?) -> [Delivery] {
        guard positions[connection] != nil else { return [] }
        let found: [Int] =
            if let topic {
                positions[existing: connection].removeValue(forKey: topic) ?? []
            } else {
                positions.removeValue(forKey: connection)?.values.joined().sorted() ?? []
            }
        let removed: [Delivery] = found.compactMap { entries[$0].take()?.delivery }
        count -= removed.count
        for delivery in removed { bytes -= delivery.record.payloadCount }
        if isEmpty { self = HeldDeliveries() }
        return removed
    }

    /// Removes and returns the deliveries that match, in the order of arrival.
    package mutating func remove(where matches: (Entry) -> Bool) -> [Delivery] {
        guard entries.contains(where: { $0.map(matches) ?? true }) else { return [] }
        let all: [Entry] = entries.compactMap { $0 }
        self = HeldDeliveries()
        var removed: [Delivery] = []
        for entry in all {
            if matches(entry) { removed.append(entry.delivery) } else { append(entry) }
        }
        return removed
    }
}
