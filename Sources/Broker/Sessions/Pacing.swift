import Model

/// Pauses reading from connections that send too many requests per second.
package struct Pacing {
    private let requestsPerSecond: Int?
    private let requestBurst: Int?
    private let excessLimit: Duration
    /// The rate limiter of each connection that has a limit.
    private var paces: [ConnectionID: RequestPace] = [:]

    package init(settings: ShardSettings) {
        requestsPerSecond = settings.requestsPerSecond
        requestBurst = settings.requestBurst
        excessLimit = settings.excessLimit
    }

    /// Starts to count a connection's requests.
    ///
    /// - Parameter rate: the limit in requests per second; nil for no limit. A limit in the shard's settings overrides
    ///   it.
    package mutating func opened(_ connection: ConnectionID, rate: Int?, at now: MonotonicTime) {
        guard let rate = requestsPerSecond ?? rate else { return }
        paces[connection] = RequestPace(perSecond: rate, burst: requestBurst ?? rate, at: now)
    }

    package mutating func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        guard !paces.isEmpty, paces.removeValue(forKey: connection) != nil else { return }
        turn.cancel(.holdEnd(connection))
        turn.cancel(.excessLimit(connection))
    }

    /// Counts a request, and pauses the connection if it is over its limit.
    ///
    /// - Returns: whether this request paused the connection.
    package mutating func charge(_ connection: ConnectionID, _ turn: inout Turn) -> Bool {
        guard !paces.isEmpty,
            case .hold(let until, let beginsExcess)? = paces[connection]?.charge(at: turn.now.monotonic)
        else { return false }
        turn.schedule(.holdEnd(connection), at: until)
        turn.emit(.hold(connection))
        guard beginsExcess else { return true }
        turn.schedule(.excessLimit(connection), at: turn.now.monotonic + excessLimit)
        turn.emit(.notify(connection, .refused(.rateLimited)))
        return true
    }

    /// Resumes reading from a paused connection. If the connection is still over its rate limit, extends the pause
    /// instead.
    package mutating func holdEnds(_ connection: ConnectionID, _ turn: inout Turn) {
        guard paces[connection] != nil else { return }
        if let later = paces[existing: connection].release(at: turn.now.monotonic) {
            turn.schedule(.holdEnd(connection), at: later)
        } else {
            turn.emit(.release(connection))
        }
    }

    /// Closes a connection that has exceeded its request rate for too long.
    ///
    /// - Returns: whether it was closed.
    package func limitExcess(_ connection: ConnectionID, _ turn: inout Turn) -> Bool {
        guard let pace = paces[connection], pace.isExceeded(at: turn.now.monotonic) else { return false }
        let seconds = excessLimit.components.seconds
        turn.emit(
            .close(
                connection, code: 1008,
                reason: "RATE_LIMIT_EXCEEDED: more than \(pace.perSecond) requests a second for \(seconds) s"))
        return true
    }
}
