import Model

/// The deliveries that no member of a consumer group can take now. The group has taken them out of its queue, so that
/// they do not block the messages of other topics.
struct SetAsideDeliveries {
    /// The maximum total size of the deliveries: 2 MiB. Each delivery counts as at least 8 KiB, so at most 256 fit.
    private static let limit = ConsumerLimits.windowBytes / 2

    private var topics: [TopicName: (ids: [PendingDelivery.ID], weight: Int)] = [:]
    private var weight = 0
    private(set) var count = 0

    var isOverfull: Bool { weight > Self.limit }

    private static func weight(of delivery: PendingDelivery) -> Int {
        max(delivery.size, limit / ConsumerLimits.readAhead)
    }

    func contains(_ topic: TopicName) -> Bool { count > 0 && topics[topic] != nil }

    /// The deliveries of a topic. Pass nil for all topics.
    func ids(of topic: TopicName?) -> [PendingDelivery.ID] {
        topic.map { topics[$0]?.ids ?? [] } ?? topics.values.flatMap(\.ids)
    }

    /// Returns the topic whose deliveries take the most space. Skips topics in which no delivery satisfies
    /// `isIncluded`.
    func largest(containing isIncluded: (PendingDelivery.ID) -> Bool) -> TopicName? {
        topics.filter { $0.value.ids.contains(where: isIncluded) }
            .max { ($0.value.weight, $0.value.ids[0].serial) < ($1.value.weight, $1.value.ids[0].serial) }?.key
    }

    mutating func append(_ delivery: PendingDelivery) {
        topics[delivery.topic, default: ([], 0)].ids.append(delivery.id)
        topics[existing: delivery.topic].weight += Self.weight(of: delivery)
        weight += Self.weight(of: delivery)
        count += 1
    }

    /// Removes a delivery. Returns false if it was not in this collection.
    @discardableResult
    mutating func remove(_ delivery: PendingDelivery) -> Bool {
        guard count > 0, let index = topics[delivery.topic]?.ids.firstIndex(of: delivery.id) else { return false }
        topics[existing: delivery.topic].ids.remove(at: index)
        topics[existing: delivery.topic].ids.shrinkIfSparse()
        topics[existing: delivery.topic].weight -= Self.weight(of: delivery)
        if topics[existing: delivery.topic].ids.isEmpty { topics[delivery.topic] = nil }
        topics.shrinkIfSparse()
        weight -= Self.weight(of: delivery)
        count -= 1
        return true
    }

    /// Removes and returns the deliveries of a topic. Pass nil for all topics.
    mutating func removeAll(of topic: TopicName?) -> [PendingDelivery.ID] {
        let ids = ids(of: topic)
        count -= ids.count
        if let topic { weight -= topics.removeValue(forKey: topic)?.weight ?? 0 } else { (topics, weight) = ([:], 0) }
        topics.shrinkIfSparse()
        return ids
    }
}
