import NIOCore

/// Output queues that were sent and can be used again. Each has one short buffer.
///
/// An idle connection keeps no queue (``Outbound``), and a new queue costs three allocations. So the connections of an
/// event loop share a few spare ones.
package struct SpareQueues {
    /// The maximum number of queues that are kept. Further ones are freed. Together, they hold at most 256 KiB.
    package static var limit: Int { 64 }

    private var queues: [[ByteBuffer]] = []

    package init() {}

    /// Returns a queue with one empty buffer.
    package mutating func borrow() -> [ByteBuffer] {
        guard var queue = queues.popLast() else { return [ByteBuffer()] }
        queue[0].clear()
        return queue
    }

    /// Keeps a queue for reuse if it consists of one short buffer.
    package mutating func recycle(_ queue: [ByteBuffer]) {
        guard queues.count < Self.limit, queue.count == 1, queue[0].storageCapacity <= Outbound.shortWrite else {
            return
        }
        queues.append(queue)
    }
}
