import Model

/// What a node knows about a connection's output.
package struct OutputState: Equatable, Sendable {
    /// The number of bytes that the client is not yet known to have received. This counts the bytes queued on this
    /// node, and the bytes that were sent but have no TCP acknowledgement yet.
    package let waitingBytes: UInt64
    /// When the client last sent data, or nil if unknown. Some clients, such as those using server-sent events, never
    /// send data. For them, this is the time of the last TCP ACK.
    package let heardAt: WallTime?
    /// Whether the client answers pings.
    package let answersPings: Bool

    package init(waitingBytes: UInt64, heardAt: WallTime?, answersPings: Bool) {
        (self.waitingBytes, self.heardAt, self.answersPings) = (waitingBytes, heardAt, answersPings)
    }
}

/// Checks whether clients are reading the data that the node writes to their connections. Traces use these checks.
///
/// A successful write proves little: a hung client still accepts bytes until the socket buffers are full. So the node
/// sends a ping after the message. Clients read frames in order, so the pong proves that the message was read.
struct ReceiptChecks {
    /// The maximum number of trace events that can wait for a pong. Beyond this limit, the node reports new events
    /// without checking that the client has read the message.
    static let limit = 1_000
    /// How long a client has to answer before it is reported as not reading.
    static let timeout: Duration = .seconds(1)

    /// A trace event that waits until the node knows whether the client has read the message.
    struct Check {
        let trace: TraceID
        var event: TraceEvent
        let startTime: MonotonicTime
        /// Whether the trace must wait for this check before it sends its `ready` event.
        var isAwaited = false
        /// Whether the client has already been reported as not reading.
        var wasReportedLate = false
    }

    private struct Client {
        var checks: [Check] = []
        /// The ping that the client has not answered yet. Its pong will confirm the first `count` entries of `checks`.
        var ping: (number: UInt64, count: Int)?
        /// The deadline for the client's pong. If the client misses the deadline, the node measures how much output is
        /// queued for that client.
        var due: MonotonicTime
    }

    private var clients: [ConnectionID: Client] = [:]
    private(set) var count = 0

    /// Adds a check. Returns false if there are too many.
    mutating func append(_ check: Check, of connection: ConnectionID) -> Bool {
        guard count < Self.limit else { return false }
        count += 1
        clients[connection, default: Client(due: check.startTime + Self.timeout)].checks.append(check)
        return true
    }

    /// The connections that need a ping, sorted. A connection has at most one outstanding ping.
    var unpinged: [ConnectionID] { clients.filter { $0.value.ping == nil }.keys.sorted() }

    mutating func notePing(_ number: UInt64, to connection: ConnectionID) {
        let count = clients[connection]?.checks.count ?? 0
        clients[connection]?.ping = (number, count)
    }

    /// The earliest deadline for a pong from any client.
    var nextDue: MonotonicTime { clients.values.map(\.due).min() ?? .distantFuture }

    /// Returns the connections whose clients have not answered a ping in time. The caller then measures how much output
    /// is queued for each of them.
    mutating func connectionsToMeasure(at now: MonotonicTime) -> [ConnectionID] {
        let due = clients.filter { $0.value.due <= now }.keys.sorted()
        for connection in due { clients[connection]?.due = now + Self.timeout }
        return due
    }

    /// Handles a client's pong for the ping `number`. The pong proves that the client has read all messages sent before
    /// the ping. Removes and returns the checks for those messages.
    mutating func answered(_ connection: ConnectionID, _ number: UInt64, at now: MonotonicTime) -> [Check] {
        guard let ping = clients[connection]?.ping, ping.number == number else { return [] }
        let passed = Array(clients[existing: connection].checks.prefix(ping.count))
        clients[existing: connection].checks.removeFirst(ping.count)
        clients[existing: connection].ping = nil
        clients[existing: connection].due = now + Self.timeout
        forget(passed.count, of: connection)
        return passed
    }

    /// Returns a client's checks that have just become overdue, and marks them as late. They stay pending, because the
    /// pong may still arrive.
    mutating func markLate(_ connection: ConnectionID, at now: MonotonicTime) -> [Check] {
        var late: [Check] = []
        for index in clients[connection]?.checks.indices ?? 0..<0 {
            let check = clients[existing: connection].checks[index]
            guard !check.wasReportedLate, now - check.startTime >= Self.timeout else { continue }
            late.append(check)
            clients[existing: connection].checks[index].wasReportedLate = true
            clients[existing: connection].checks[index].isAwaited = false
        }
        return late
    }

    /// Removes and returns all checks of a connection.
    mutating func remove(_ connection: ConnectionID) -> [Check] {
        let checks = clients[connection]?.checks ?? []
        clients[connection]?.checks = []
        forget(checks.count, of: connection)
        return checks
    }

    private mutating func forget(_ removed: Int, of connection: ConnectionID) {
        count -= removed
        if clients[connection]?.checks.isEmpty == true { clients[connection] = nil }
    }
}
