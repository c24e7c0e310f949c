import Model

/// One queue of records per event loop, ordered by local sequence number. Protected by the sequencer's lock.
package struct LoopMailboxes: Sendable {
    /// The limit of a mailbox on a node with enough memory: 64 MiB.
    package static let defaultLimit = 64 << 20
    /// The approximate memory that one record uses, in bytes, excluding its payload.
    static let overhead = 512

    /// How many bytes may collect in the mailbox of an event loop that has asked not to be woken: 128 KiB. Above this
    /// limit, the loop is woken anyway. At most 256 records fit into 128 KiB, so the loop can deliver them in one go.
    static let suspendedLimit = 128 << 10

    /// A mailbox must hold at least this many topic changes before it can make ``hasTopicChangeBacklog`` true.
    private static let topicChangeAllowance = 4
    /// Limits the work that the topic changes in a mailbox can cause. The work is estimated as the number of topic
    /// changes times the number of wildcard subscriptions on the event loop. Above this limit, the mailbox counts as
    /// having a backlog.
    ///
    /// 8,192 subscription updates take about 20 ms. The limit is low because a client's request may have to wait while
    /// the loop empties its mailbox several times.
    private static let subscriptionUpdateLimit = 8_192

    /// The approximate number of bytes that may be queued for one loop before ``isFull`` is true.
    private let limit: Int
    /// The writer of this node's own records; nil if all records count as its own.
    private let own: Origin?
    private var boxes: [Box]
    /// The number of wildcard subscriptions on each loop.
    private var wildcardCounts: [Int]
    /// Whether the node is short of memory. If so, publishers and peers must wait at a quarter of the usual backlog.
    package var isShortOfMemory = false

    private struct Box {
        /// This is an array rather than a `Deque`, because a loop usually takes all records at once. The array can then
        /// be handed over without copying, so the sequencer's lock is held only briefly.
        var records: [Sequenced] = []
        /// How many of the records were already taken.
        var start = 0
        var bytes = 0
        /// The part of `bytes` that has come from peers.
        var peerBytes = 0
        var topicChanges = 0
        var areWakeupsSuspended = false
    }

    package init(loops: Int, limit: Int = LoopMailboxes.defaultLimit, own: Origin? = nil) {
        self.own = own
        self.limit = limit
        boxes = Array(repeating: Box(), count: loops)
        wildcardCounts = Array(repeating: 0, count: loops)
    }

    /// Whether any event loop has so many topic changes in its mailbox that applying them could take a long time. This
    /// property assumes the worst case, in which every change affects all of the loop's wildcard subscriptions.
    package var hasTopicChangeBacklog: Bool {
        zip(boxes, wildcardCounts).contains { box, wildcards in
            box.topicChanges >= Self.topicChangeAllowance && wildcards > Self.subscriptionUpdateLimit / box.topicChanges
        }
    }

    package mutating func setWildcardCount(_ count: Int, of loop: Int) { wildcardCounts[loop] = count }

    /// Whether an event loop is over the limit. Publishes must be refused until it has caught up.
    package var isFull: Bool { boxes.contains { $0.bytes > limit } }

    /// Whether any mailbox holds so much that heavy publishers must wait: normally more than half of its limit.
    package var needsBackpressure: Bool { boxes.contains { $0.bytes > backpressureBytes } }

    private var backpressureBytes: Int { isShortOfMemory ? limit / 8 : limit / 2 }

    /// Whether an event loop's mailbox holds more than a quarter of its limit.
    package func isFilling(_ loop: Int) -> Bool { boxes[loop].bytes > limit / 4 }

    /// Whether an event loop is so far behind that peers must stop sending records. Each side leaves room for the
    /// other: peers may fill only half of a mailbox, but can continue for a while if local clients have filled it.
    package var isFullForPeers: Bool {
        boxes.contains { $0.peerBytes > backpressureBytes || $0.bytes > limit + limit / 4 }
    }

    /// Adds a batch to every mailbox. Returns the loops that must be woken: normally those whose mailbox was empty.
    ///
    /// - Parameter caller: the loop that adds the batch. It is awake, so it is never in the result.
    package mutating func append(_ batch: [Sequenced], from caller: Int? = nil) -> [Int] {
        guard !batch.isEmpty else { return [] }
        let (cost, peerBytes, topicChanges) = weight(of: batch)
        var woken: [Int] = []
        let canWait = boxes.contains { $0.areWakeupsSuspended } && batch.allSatisfy { Self.canWait($0.record) }
        for loop in boxes.indices {
            var needsWakeup = boxes[loop].records.isEmpty
            if boxes[loop].areWakeupsSuspended {
                needsWakeup = !canWait || boxes[loop].bytes + cost > Self.suspendedLimit
                boxes[loop].areWakeupsSuspended = !needsWakeup
            }
            if needsWakeup, loop != caller { woken.append(loop) }
            if boxes[loop].records.isEmpty {
                // Share the batch's storage instead of copying it.
                boxes[loop].records = batch
            } else {
                boxes[loop].records.append(contentsOf: batch)
            }
            boxes[loop].bytes += cost
            boxes[loop].peerBytes += peerBytes
            boxes[loop].topicChanges += topicChanges
        }
        return woken
    }

    /// Stops waking an event loop for ordinary messages, until the loop next empties its mailbox. Other records, such
    /// as topic changes and messages in system topics, still wake the loop.
    package mutating func suspendWakeups(of loop: Int) { boxes[loop].areWakeupsSuspended = true }

    private static func canWait(_ record: Record) -> Bool { record.message?.topic.isSystem == false }

    /// Removes and returns all records queued for a loop.
    package mutating func drain(_ loop: Int) -> [Sequenced] {
        defer { boxes[loop] = Box() }
        guard boxes[loop].start > 0 else { return boxes[loop].records }
        return Array(boxes[loop].records.dropFirst(boxes[loop].start))
    }

    /// Removes at most `count` of the records queued for a loop.
    ///
    /// - Returns: the records, and whether more are left. If more are left, the loop must call this method again
    ///   without waiting for a wakeup. New records wake a loop only if its mailbox was empty.
    package mutating func drain(_ loop: Int, atMost count: Int) -> (batch: [Sequenced], hasMore: Bool) {
        let (start, total) = (boxes[loop].start, boxes[loop].records.count)
        guard total - start > count else { return (drain(loop), false) }
        let batch = Array(boxes[loop].records[start..<start + count])
        boxes[loop].start = start + count
        let (cost, peerBytes, topicChanges) = weight(of: batch)
        boxes[loop].bytes -= cost
        boxes[loop].peerBytes -= peerBytes
        boxes[loop].topicChanges -= topicChanges
        if boxes[loop].start * 2 > total {
            boxes[loop].records.removeFirst(boxes[loop].start)
            boxes[loop].start = 0
        }
        return (batch, true)
    }

    /// Returns a batch's approximate size in memory, the part that came from peers, and its number of topic changes.
    private func weight(of batch: [Sequenced]) -> (bytes: Int, peerBytes: Int, topicChanges: Int) {
        var (bytes, peerBytes, topicChanges) = (0, 0, 0)
        for item in batch {
            let cost = Self.overhead + item.record.payloadCount
            bytes += cost
            if let own, item.record.origin != own { peerBytes += cost }
            if item.changesTopic { topicChanges += 1 }
        }
        return (bytes, peerBytes, topicChanges)
    }
}
