import Broker

/// Keeps the handlers of HTTP requests from filling the node's memory. Any thread can use it.
///
/// A handler is a task on Swift's thread pool. While it waits for a thread, no event loop knows about its memory, and
/// closing its connection frees nothing. So in a shortage, a handler must not start to wait with a lot of data.
package struct HandlerGuard: Sendable {
    static var refusal: Reply { .refused(shortage) }
    static var shortage: Refusal { .unavailable("the node is short of memory: try again, or ask for less data") }
    /// The error for a request that the node cannot afford to parse.
    static var inputRefusal: Refusal { .unavailable("the node is short of memory: try again, or send less data") }
    /// A handler may always hold less than this many bytes.
    private static let smallBytes = 16 << 10
    /// A handler may always parse a body or URL of less than this many bytes. Parsing can make it 20 times larger.
    private static let smallInputBytes = 1 << 10

    /// The memory limit of the process in bytes; nil if there is none.
    let limit: Int?

    package init(limit: Int?) { self.limit = limit }

    /// Whether a handler may hold this many bytes.
    func allows(_ byteCount: Int) -> Bool {
        guard let limit, byteCount >= Self.smallBytes else { return true }
        let emergency = MemoryEmergency(limit: limit)
        let level = byteCount >= EvictionOrder.largeBytes ? emergency.threshold : emergency.criticalLevel
        let (resident, sockets) = (Int(clamping: ProcessUsage.memory), SocketMemory.lastTotal)
        guard resident + sockets > level else { return true }
        // Part of the resident memory may be free. Finding that out is slow, so it comes last.
        return resident + sockets <= emergency.ceiling && ProcessHeap.activeBytes() <= level - sockets
    }

    /// Whether a handler may line up for another turn with this many bytes. Thousands of handlers can be ahead of it,
    /// so even small amounts add up.
    func allowsWaiting(holding byteCount: Int) -> Bool { allows(max(byteCount, Self.smallBytes)) }

    /// Whether a handler may parse a request's body or URL of this many bytes.
    package func allowsParsing(_ byteCount: Int, isConnected: Bool) -> Bool {
        guard let limit, byteCount >= Self.smallInputBytes else { return true }
        if !isConnected, byteCount >= EvictionOrder.largeBytes {
            // Above its limit, the node may have closed the connection in order to free this body.
            return Int(clamping: ProcessUsage.memory) + SocketMemory.lastTotal <= limit
        }
        return allowsWaiting(holding: byteCount)
    }

    /// Replaces the results of reads with refusals, unless a handler may hold them. Replies to writes stay.
    func limiting(_ replies: [Reply]) -> [Reply] {
        guard !allows(replies.reduce(0) { $0 + $1.resultBytes }) else { return replies }
        return replies.map { $0.resultBytes > 0 ? Self.refusal : $0 }
    }
}
