import Model

/// The deliveries to members of queue groups and consumer groups that wait for changes to topics.
///
/// A delivery travels as a peer message, so it can overtake a change that its origin made earlier, such as making the
/// topic private. It waits here until this node has that change.
package struct HeldDeliveries {
    /// The maximum number of deliveries that wait on one event loop.
    static let countLimit = 4_096
    /// No delivery is added while the waiting ones have this many bytes.
    static let byteLimit = 16 << 20
    /// How long a delivery waits before it is declined.
    static let timeLimit: Duration = .milliseconds(50)
    /// The time between two checks of whether the changes have arrived.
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

    /// In the order of arrival.
    private var entries: [Entry] = []
    private var bytes = 0
    /// The origins of the waiting records.
    package private(set) var origins: Set<Origin> = []

    package init() {}

    package var isEmpty: Bool { entries.isEmpty }

    package var isFull: Bool { entries.count >= Self.countLimit || bytes >= Self.byteLimit }

    package mutating func append(_ entry: Entry) {
        entries.append(entry)
        bytes += entry.delivery.record.payloadCount
        origins.insert(entry.delivery.record.origin)
    }

    /// Removes and returns the deliveries that match, in the order of arrival.
    package mutating func remove(where matches: (Entry) -> Bool) -> [Delivery] {
        guard !isEmpty else { return [] }
        let all = entries
        self = HeldDeliveries()
        var removed: [Delivery] = []
        for entry in all {
            if matches(entry) { removed.append(entry.delivery) } else { append(entry) }
        }
        return removed
    }
}
