import Model

/// Timeouts that are usually cancelled before they expire, such as those of requests.
///
/// Each expiry time is rounded up to a multiple of ``grain``, so that thousands of timeouts need only a few timers. A
/// cancelled timeout is removed at once.
struct Expiries {
    static let grain: Duration = .milliseconds(10)
    /// The maximum number of items that expire in one step. A client can make many thousands expire together.
    private static let portionSize = 256

    /// The items, grouped by their rounded expiry time. Each set has one timer. An empty set is kept until its timer
    /// fires, so that a new item with the same time can reuse the timer. But it frees its storage at once.
    private var buckets: [MonotonicTime: Set<Item>] = [:]
    /// For each bucket that has partly expired, the order of its remaining items. Cancelled items stay in this list.
    private var expiryOrders: [MonotonicTime: ArraySlice<Item>] = [:]

    /// Something that can time out.
    enum Item: Hashable {
        /// A request that a client of this loop has made. The value is the request's number.
        case request(UInt64)
        /// The delay before a request is sent again. The value is the request's number.
        case requestPause(UInt64)
        /// A request that a responder has to answer, identified by connection and reply number.
        case openRequest(ConnectionID, UInt64)
        /// A queue group message that a client of this loop has to acknowledge. The number identifies the delivery.
        case openDelivery(ConnectionID, UInt64)
        /// This event loop has sent a message to a member of a queue group, and is waiting for the acknowledgement. The
        /// member may be on any node. The number identifies the delivery.
        case flight(UInt64)
    }

    /// Adds a timeout. Its time is rounded up to a multiple of ``grain``.
    ///
    /// - Returns: the rounded time, for which the caller must set a timer; nil if a timer is already set for that time.
    mutating func insert(_ item: Item, at time: MonotonicTime) -> MonotonicTime? {
        let time = Self.rounded(time)
        guard buckets[time]?.insert(item) == nil else { return nil }
        buckets[time] = [item]
        return time
    }

    mutating func remove(_ item: Item, at time: MonotonicTime) {
        guard let index = buckets.index(forKey: Self.rounded(time)) else { return }
        buckets.values[index].remove(item)
        if buckets.values[index].isEmpty { buckets.values[index] = [] } else { buckets.values[index].shrinkIfSparse() }
    }

    /// Removes and returns the next portion of the items that expire at `time`, in a deterministic order. `time` must
    /// be a value that ``insert(_:at:)`` returned. If `hasMore` is true, the caller must set the timer again.
    mutating func removeExpired(at time: MonotonicTime) -> (items: [Item], hasMore: Bool) {
        guard var bucket = buckets.removeValue(forKey: time) else { return ([], false) }
        let order = expiryOrders.removeValue(forKey: time) ?? bucket.sorted { $0.order < $1.order }[...]
        let items: [Item] = order.prefix(Self.portionSize).compactMap { bucket.remove($0) }
        guard !bucket.isEmpty else { return (items, false) }
        buckets[time] = bucket
        if order.count > Self.portionSize { expiryOrders[time] = order.dropFirst(Self.portionSize) }
        return (items, true)
    }

    private static func rounded(_ time: MonotonicTime) -> MonotonicTime {
        let grain = grain.nanoseconds
        return MonotonicTime(nanoseconds: time.nanoseconds.addingWithSaturation(grain - 1) / grain * grain)
    }
}

extension Expiries.Item {
    /// The sort key for items that expire at the same time. There are no ties: a `request` and its `requestPause` have
    /// the same key, but the pause is always in an earlier bucket.
    fileprivate var order: UInt64 {
        switch self {
        case .request(let number), .requestPause(let number), .openRequest(_, let number), .openDelivery(_, let number),
            .flight(let number):
            number
        }
    }
}
