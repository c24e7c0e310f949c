import DequeModule

/// The connections of one loop that have unsent frames in their own output queues. The next flush sends those frames.
struct FlushQueue {
    /// Whether the next flush is already scheduled.
    private(set) var isScheduled = false
    /// The connections that are waiting for a flush. Each is listed at most once. The queue keeps its capacity when it
    /// empties, as the loop's other collections of connections do.
    private var connections = Deque<ClientConnection>()

    mutating func append(_ connection: ClientConnection) { connections.append(connection) }

    /// Records that a flush is needed. Returns true if the caller must schedule or run it, because none is due yet.
    mutating func requestFlush() -> Bool { !exchange(&isScheduled, with: true) }

    /// Records that the scheduled flush has started. Output after this call needs another flush.
    mutating func flushStarted() { isScheduled = false }

    var count: Int { connections.count }

    mutating func removeFirst() -> ClientConnection { connections.removeFirst() }
}
