import Broker
import DequeModule

/// Holds query results while the event loop pauses to check its sockets. Results leave in arrival order.
package struct QueryInbox {
    /// The maximum total size of the waiting results, in bytes. At this limit, the loop handles results even during a
    /// pause, until the inbox has room again.
    private let byteLimit: Int
    /// The approximate memory of a result without its rows, in bytes.
    private static let overhead = 1_024

    private var results = Deque<(id: QueryID, result: Result<QueryChunk, Refusal>, bytes: Int)>()
    private var bytes = 0
    private var isPaused = false

    package init(byteLimit: Int = 64 << 20) { self.byteLimit = byteLimit }

    /// - Parameter rowBytes: the approximate memory of the result's rows.
    package mutating func append(_ result: Result<QueryChunk, Refusal>, of id: QueryID, rowBytes: Int) {
        results.append((id, result, Self.overhead + rowBytes))
        bytes += Self.overhead + rowBytes
    }

    /// Removes and returns the oldest result. During a pause, it returns nil unless the inbox is full.
    package mutating func next() -> (QueryID, Result<QueryChunk, Refusal>)? {
        guard !isPaused || bytes >= byteLimit, let first = results.popFirst() else { return nil }
        bytes -= first.bytes
        return (first.id, first.result)
    }

    /// Starts a pause. Returns false if a pause has already started.
    package mutating func startPause() -> Bool { !exchange(&isPaused, with: true) }

    package mutating func endPause() { isPaused = false }
}
