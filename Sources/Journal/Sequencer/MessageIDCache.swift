import DequeModule
import Model

/// Remembers recent message ids to detect repeated publishes. An id is evicted when it is older than the duplicate
/// window, or when the cache is full.
///
/// The oldest ids are evicted first. Age is measured from arrival at this node, not from the message's timestamp.
/// Otherwise one timestamp far in the future could make all other ids expire.
struct MessageIDCache {
    /// A remembered message. Later messages with the same key are its duplicates.
    private struct Known {
        var receipt: Receipt
        let arrival: HybridTime
        /// If this node has stored the message twice, the local sequence number of the second copy. A message can be
        /// stored twice when a client publishes it on another node, and then retries on this node.
        var duplicate: UInt64?
    }

    private let settings: SequencerSettings
    private var messages: [RepeatKey: Known] = [:]
    /// The keys in order of arrival. A key can appear more than once; only its newest entry counts.
    private var order = Deque<(key: RepeatKey, arrival: HybridTime)>()
    /// When the cache is full, it evicts ids early. This is the arrival time of the most recently evicted id; nil if
    /// none was evicted.
    private var lastEviction: HybridTime?
    /// The lower capacity that applies while the node is short of memory; nil at other times.
    private var capacityInShortage: Int?

    init(settings: SequencerSettings) {
        precondition(settings.capacity > 0, "the capacity of the message id cache must be positive")
        self.settings = settings
    }

    /// In a shortage, the cache stops growing, because peers keep sending ids. It may still fill a sixteenth of its
    /// capacity, so that it keeps recognizing retries.
    mutating func setShortOfMemory(_ isShort: Bool) {
        capacityInShortage = isShort ? capacityInShortage ?? max(messages.count, settings.capacity / 16, 1) : nil
    }

    /// The number of cached ids.
    var count: Int { messages.count }

    /// How far back the cache can currently detect duplicates. This is normally the configured window. It is shorter if
    /// the cache was full and had to drop message ids early.
    func window(at now: HybridTime) -> Duration {
        guard let lastEviction, lastEviction < now else { return settings.window }
        return min(settings.window, .milliseconds(now.wall.milliseconds - lastEviction.wall.milliseconds))
    }

    /// Returns the receipt of the cached message with this key. Returns nil if there is no such message, or if its
    /// timestamp is too far from `time` to count as a duplicate.
    func find(_ key: RepeatKey, near time: HybridTime) -> Receipt? {
        guard let known = messages[key], known.receipt.time.isWithin(settings.window, of: time) else { return nil }
        return known.receipt
    }

    /// Returns the message with this key, if it arrived close enough to `now` to count as a duplicate; otherwise nil.
    func find(_ key: RepeatKey, arrivedNear now: HybridTime) -> Receipt? {
        guard let known = messages[key], known.arrival.isWithin(settings.window, of: now) else { return nil }
        return known.receipt
    }

    /// Whether two timestamps are close enough for their messages to count as duplicates.
    func isNear(_ time: HybridTime, _ other: HybridTime) -> Bool { time.isWithin(settings.window, of: other) }

    /// Returns the local sequence number of the second copy of a message, or nil if this node has not stored the
    /// message twice. There is a second copy only if one server process accepted the original and another accepted the
    /// retry.
    func duplicate(of key: RepeatKey) -> UInt64? { messages[key]?.duplicate }

    mutating func setDuplicate(of key: RepeatKey, sequence: UInt64) { messages[key]?.duplicate = sequence }

    /// Adds a message, unless it is already older than the duplicate window.
    ///
    /// - Parameters:
    ///   - written: when the message was written, by this node's clock.
    ///   - arrival: when it arrived, by this node's clock. Must not decrease from call to call.
    mutating func insert(_ key: RepeatKey, _ receipt: Receipt, written: HybridTime, arrival: HybridTime) {
        if written < arrival, !written.isWithin(settings.window, of: arrival) { return }
        while let oldest = order.first, !oldest.arrival.isWithin(settings.window, of: arrival) { forget(oldest) }
        // Apply the capacity limit to `order`, because it can grow larger than `messages`. If a client keeps recreating
        // a topic, the same key can be in `order` many times.
        while order.count >= capacityInShortage ?? settings.capacity, let oldest = order.first {
            forget(oldest)
            lastEviction = oldest.arrival
        }
        // Insert last. A single entry beyond the capacity could double the dictionary, which never shrinks.
        messages[key] = Known(receipt: receipt, arrival: arrival)
        order.append((key, arrival))
    }

    private mutating func forget(_ oldest: (key: RepeatKey, arrival: HybridTime)) {
        if messages[oldest.key]?.arrival == oldest.arrival { messages[oldest.key] = nil }
        order.removeFirst()
    }
}
