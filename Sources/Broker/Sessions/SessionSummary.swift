import Model

/// Information about a session for operators.
package struct SessionSummary: Equatable, Sendable {
    /// The session's id. It is the `source` of the messages that the session publishes.
    package let name: String
    /// The user's name; empty for an anonymous client.
    package let user: String
    package let subscriptions: Int
    /// At most ``filterLimit`` of the subscriptions' filters, sorted.
    package let filters: [TopicFilter]
    /// Whether the client reads too slowly for the live stream, and gets its messages from the log.
    package let isBehind: Bool
    /// The most recently refused subscriptions, newest first. There are at most ``refusalLimit``.
    package let refusals: [RefusedSubscription]

    /// The maximum number of refused subscriptions in a summary.
    static let refusalLimit = 3

    /// The protocol name that operators see for a session that consists of one HTTP request.
    package static let requestDialect = Session.requestDialect

    /// The maximum number of filters in a summary.
    package static let filterLimit = 10
}

extension SessionSummary {
    /// - Parameter sessions: the main session of a connection, followed by its additional sessions (branches).
    init(_ sessions: [Session], consumer: Consumer?, refusals: [RefusedSubscription]) {
        var filters = consumer?.subscriptions.ids.prefix(Self.filterLimit).map(\.filter) ?? []
        for session in sessions where filters.count < Self.filterLimit {
            filters += session.subscriptions.keys(upTo: Self.filterLimit - filters.count)
        }
        self.init(
            name: sessions[0].name, user: sessions[0].principal.user,
            subscriptions: sessions.reduce(consumer?.subscriptions.count ?? 0) { $0 + $1.subscriptions.count },
            filters: filters.sorted(), isBehind: sessions[0].isCongested, refusals: refusals)
    }
}

extension Shard {
    /// The summary of a connection and its additional sessions (branches); nil if the connection is closed.
    package func summary(of connection: ConnectionID, branches: [ConnectionID]) -> SessionSummary? {
        guard let session = sessions.index(of: connection).map({ sessions[$0] }) else { return nil }
        let all = [session] + branches.compactMap { sessions.index(of: $0).map { sessions[$0] } }
        let refusals = monitoring.watches.refusals.newest(SessionSummary.refusalLimit, of: connection)
        return SessionSummary(all, consumer: consumers[connection], refusals: refusals)
    }

    /// Returns a connection's user and its number of subscriptions, or nil if the connection is closed. The number
    /// includes the subscriptions of additional sessions (branches). Callers use this to sort connections without
    /// building a full summary for each.
    package func load(
        of connection: ConnectionID, branches: [ConnectionID]
    ) -> (user: String, subscriptions: Int)? {
        guard let session = sessions.index(of: connection).map({ sessions[$0] }) else { return nil }
        let more = branches.reduce(0) { $0 + (sessions.index(of: $1).map { sessions[$0].subscriptions.count } ?? 0) }
        let ofConsumer = consumers[connection]?.subscriptions.count ?? 0
        return (session.principal.user, session.subscriptions.count + ofConsumer + more)
    }

    /// Returns a connection's user and the approximate memory of its sessions in bytes, or nil if the connection is
    /// closed. The memory includes the additional sessions (branches), and messages that other connections share.
    package func memory(of connection: ConnectionID, branches: [ConnectionID]) -> (user: String, bytes: Int)? {
        guard let main = sessions.index(of: connection) else { return nil }
        var bytes = 0
        for id in [connection] + branches {
            guard let index = sessions.index(of: id) else { continue }
            bytes += sessions[index].byteCount + (consumers[id]?.byteCount ?? 0)
            bytes += queries.byteCount(of: id) + presence.byteCount(of: id) + requests.byteCount(of: id)
        }
        return (sessions[main].principal.user, bytes)
    }

    /// Returns nil if the principal may see the node's metrics and connections, and the refusal otherwise.
    package func refusalOfMonitoring(to principal: Principal) -> Refusal? { access.monitoringRefusal(for: principal) }

    /// The roles that are in effect, by name.
    package var roles: [String: [Grant]] { access.roles }
}
