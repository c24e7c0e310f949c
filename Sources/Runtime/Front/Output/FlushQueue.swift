/// The connections of one loop that have unsent frames in their own output queues. The next flush sends those frames.
struct FlushQueue {
    /// Whether the next flush is already scheduled.
    private(set) var isScheduled = false
    private var connections: [ClientConnection] = []

    mutating func append(_ connection: ClientConnection) { connections.append(connection) }

    /// Records that a flush is needed. Returns true if the caller must schedule it, because none is scheduled yet.
    mutating func requestFlush() -> Bool { !exchange(&isScheduled, with: true) }

    /// Records that the scheduled flush has started. Output after this call needs another flush.
    mutating func flushStarted() { isScheduled = false }

    mutating func removeAll() -> [ClientConnection] { exchange(&connections, with: []) }
}
