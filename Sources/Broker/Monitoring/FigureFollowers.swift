import Model

/// The connections that receive the node's metrics once a second. The loop makes one request for the metrics and sends
/// the result to all of these connections.
package struct FigureFollowers {
    /// The time between two reports.
    private static var interval: Duration { .seconds(1) }

    /// The connections, in the order in which they subscribed.
    private var followers = ConnectionList()
    /// Whether a timer or a report is pending.
    private var isDue = false

    package init() {}

    package func contains(_ connection: ConnectionID) -> Bool { followers.contains(connection) }

    package mutating func append(_ connection: ConnectionID, _ turn: inout Turn) {
        followers.append(connection)
        guard !isDue else { return }
        isDue = true
        turn.schedule(.figures, at: turn.now.monotonic)
    }

    package mutating func remove(_ connection: ConnectionID) { followers.remove(connection) }

    /// Requests the metrics if any connection still wants them.
    package mutating func ask(_ turn: inout Turn) {
        isDue = !followers.isEmpty
        if isDue { turn.emit(.report(turn.newRead(for: .followedFigures))) }
    }

    /// Call this method when the requested metrics have arrived. It arranges to request them again in one second.
    ///
    /// - Returns: the connections to send the metrics to.
    package mutating func reported(_ turn: inout Turn) -> [ConnectionID] {
        isDue = !followers.isEmpty
        if isDue { turn.schedule(.figures, at: turn.now.monotonic + Self.interval) }
        return Array(followers)
    }
}
