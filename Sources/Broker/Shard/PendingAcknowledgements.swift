import DequeModule
import Model

/// Replies that are deferred until a record is on this node's disk (`stored`), or on the disks of a majority of the
/// replicas (`replicated`).
package struct PendingAcknowledgements {
    /// With fewer replies than this, it is not worth searching for the replies of closed connections.
    private static let minimumSweepCount = 1_024
    /// How many replies of one level expire before the event loop serves its sockets again.
    private static let expiriesPerRound = 4_096

    private let limit: Duration
    private var stored: Level
    private var replicated = Level(through: 0)
    private var isDeadlineScheduled = false

    /// A deferred reply.
    package struct Entry {
        let sequence: UInt64
        package let connection: ConnectionID
        package let reference: RequestReference
        let content: Content
        /// When the reply was deferred.
        let startTime: MonotonicTime
    }

    package enum Content {
        case reply(Reply)
        /// A subscription to a queue group. It can start only after the record that describes the group is durable.
        case announcement(InterestID)
        /// A consumer that is waiting for its record to become durable.
        case consumerRecord(ConsumerAddress)
    }

    /// - Parameters:
    ///   - sequence: the last local sequence number that is synced on this node.
    ///   - limit: how long a reply can wait.
    package init(storedThrough sequence: UInt64, limit: Duration) {
        stored = Level(through: sequence)
        self.limit = limit
    }

    /// Whether any reply is waiting for a sync to this node's disk.
    package var awaitsStorage: Bool { !stored.isEmpty }

    /// Whether any reply is waiting for a majority of the replicas to sync.
    package var awaitsReplicas: Bool { !replicated.isEmpty }

    /// Queues a reply until the write at `sequence` has reached `level` (stored or replicated).
    ///
    /// - Returns: nil if the reply was queued. If the write has already reached `level`, returns the reply for the
    ///   caller to send now.
    package mutating func append(
        _ content: consuming Content, _ level: Acknowledgement, of sequence: UInt64, _ connection: ConnectionID,
        _ reference: RequestReference, _ turn: inout Turn
    ) -> Entry? {
        precondition(level.waits, "only stored and replicated are waited for")
        let entry = Entry(
            sequence: sequence, connection: connection, reference: reference, content: content,
            startTime: turn.now.monotonic)
        if sequence <= (level == .stored ? stored.through : replicated.through) { return entry }
        if level == .stored { stored.append(entry) } else { replicated.append(entry) }
        scheduleDeadline(&turn)
        return nil
    }

    /// Removes the replies for closed connections from the queue that waits for replication. The limit on waiting
    /// replies applies per connection, so a client could otherwise bypass it by reconnecting.
    ///
    /// Call this after each ``append(_:_:of:_:_:_:)``. It scans the queue only when the number of replies has doubled.
    package mutating func dropAbandonedReplies(isOpen: (ConnectionID) -> Bool) {
        replicated.sweepIfDue { entry in
            guard case .reply = entry.content else { return false }
            return !isOpen(entry.connection)
        }
    }

    /// Called when everything up to the local sequence number `sequence` is on this node's disk.
    ///
    /// - Returns: the replies that can now be sent.
    package mutating func stored(through sequence: UInt64) -> [Entry] { stored.advance(to: sequence) }

    /// Called when a majority of the replicas have stored this node's own writes, up to the local sequence number
    /// `sequence`.
    ///
    /// - Returns: the replies that can now be sent.
    package mutating func replicated(through sequence: UInt64) -> [Entry] { replicated.advance(to: sequence) }

    /// Removes and returns the replies whose timeout has expired. If there are many, the rest stay due.
    package mutating func removeExpired(_ turn: inout Turn) -> (stored: [Entry], replicated: [Entry]) {
        isDeadlineScheduled = false
        let now = turn.now.monotonic
        let expired = (stored.expire(after: limit, at: now), replicated.expire(after: limit, at: now))
        scheduleDeadline(&turn)
        return expired
    }

    private mutating func scheduleDeadline(_ turn: inout Turn) {
        guard !isDeadlineScheduled else { return }
        let earliest = min(stored.earliest, replicated.earliest)
        guard earliest < .distantFuture else { return }
        isDeadlineScheduled = true
        turn.schedule(.acknowledgements, at: earliest + limit)
    }

    /// The replies that wait for their records to reach one level of durability, such as `stored` or `replicated`. All
    /// records up to the local sequence number `through` have already reached that level.
    private struct Level {
        private(set) var through: UInt64
        /// The replies that arrived in the order of their sequence numbers, oldest first.
        private var entries = Deque<Entry>()
        /// The other replies. For example, a duplicate publish has the sequence number of the original message. It must
        /// not wait for later records, or a retry could never succeed while the replicas lag.
        private var outOfOrder = UnorderedReplies()
        /// An upper bound for the sequence numbers of all replies.
        private var highest: UInt64 = 0
        /// At this number of replies, `sweepIfDue` removes the abandoned ones.
        private var sweepCount = PendingAcknowledgements.minimumSweepCount

        init(through: UInt64) { self.through = through }

        var isEmpty: Bool { entries.isEmpty && outOfOrder.isEmpty }

        /// When the oldest reply was deferred; the distant future if there is none.
        var earliest: MonotonicTime { min(entries.first?.startTime ?? .distantFuture, outOfOrder.earliest) }

        mutating func append(_ entry: consuming Entry) {
            guard entry.sequence < highest else {
                highest = entry.sequence
                return entries.append(entry)
            }
            outOfOrder.append(entry)
        }

        mutating func sweepIfDue(removing isAbandoned: (Entry) -> Bool) {
            guard entries.count + outOfOrder.count >= sweepCount else { return }
            entries.removeAll(where: isAbandoned)
            outOfOrder.removeAll(where: isAbandoned)
            sweepCount = max(PendingAcknowledgements.minimumSweepCount, 2 * (entries.count + outOfOrder.count))
        }

        /// Removes and returns the replies up to `sequence`, sorted by sequence number.
        mutating func advance(to sequence: UInt64) -> [Entry] {
            // This runs after every input, and usually nothing has changed.
            guard sequence > through else { return [] }
            let passed: ClosedRange<UInt64> = (through + 1)...sequence
            through = sequence
            let count = entries.firstIndex { $0.sequence > sequence } ?? entries.count
            var reached: [Entry] = []
            reached.reserveCapacity(count)
            for _ in 0..<count { reached.append(entries.removeFirst()) }
            if !outOfOrder.isEmpty {
                reached += outOfOrder.remove(for: passed)
                reached.sort { $0.sequence < $1.sequence }
            }
            if isEmpty { self = Level(through: through) }
            return reached
        }

        /// Removes and returns the next replies that have waited for `limit`.
        mutating func expire(after limit: Duration, at now: MonotonicTime) -> [Entry] {
            var expired: [Entry] = []
            while expired.count < PendingAcknowledgements.expiriesPerRound {
                if let start = entries.first?.startTime, start + limit <= now {
                    expired.append(entries.removeFirst())
                } else if let entry = outOfOrder.removeFirstExpired(after: limit, at: now) {
                    expired.append(entry)
                } else {
                    break
                }
            }
            if isEmpty { self = Level(through: through) }  // Releases the memory.
            return expired
        }
    }

    /// Replies that arrive in any order. They can be removed by sequence number or by age, without a search.
    private struct UnorderedReplies {
        /// The replies for each sequence number, oldest first.
        private var replies: [UInt64: Deque<Entry>] = [:]
        /// For each sequence number, when its oldest reply was deferred. After `removeAll`, the time can be too early.
        private var startTimes = DeadlineQueue<UInt64>()
        private(set) var count = 0

        var isEmpty: Bool { count == 0 }

        /// No reply was deferred before this time.
        var earliest: MonotonicTime { startTimes.next }

        mutating func append(_ entry: Entry) {
            if replies[entry.sequence] == nil { startTimes.schedule(entry.sequence, at: entry.startTime) }
            replies[entry.sequence, default: []].append(entry)
            count += 1
        }

        /// Removes and returns the replies for a range of sequence numbers. Replies with the same number keep their
        /// order. Takes at most one step for each number in the range.
        mutating func remove(for range: ClosedRange<UInt64>) -> [Entry] {
            let isShort: Bool = range.upperBound - range.lowerBound < replies.count
            var removed: [Entry] = []
            for sequence in isShort ? Array(range) : replies.keys.filter(range.contains) {
                guard let entries = replies.removeValue(forKey: sequence) else { continue }
                startTimes.cancel(sequence)
                removed += entries
            }
            count -= removed.count
            return removed
        }

        mutating func removeAll(where isAbandoned: (Entry) -> Bool) {
            count = 0
            for (sequence, entries) in replies {
                let kept: Deque<Entry> = entries.filter { !isAbandoned($0) }
                replies[sequence] = kept.isEmpty ? nil : kept
                if kept.isEmpty { startTimes.cancel(sequence) }
                count += kept.count
            }
        }

        /// Removes and returns the oldest reply if it has waited for `limit`.
        mutating func removeFirstExpired(after limit: Duration, at now: MonotonicTime) -> Entry? {
            while earliest + limit <= now, let sequence = startTimes.removeFirst(dueAt: earliest) {
                guard var entries = replies.removeValue(forKey: sequence) else { continue }
                let expired: Entry? = entries[0].startTime + limit <= now ? entries.removeFirst() : nil
                if let next = entries.first {
                    replies[sequence] = entries
                    startTimes.schedule(sequence, at: next.startTime)
                }
                guard let expired else { continue }
                count -= 1
                return expired
            }
            return nil
        }
    }
}
