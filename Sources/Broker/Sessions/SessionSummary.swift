import Model

/// Information about a session for operators.
package struct SessionSummary: Equatable, Sendable {
    /// The session's id. It is the `source` of the messages that the session publishes.
    package let name: String
    /// The user's name; empty for an anonymous client.
    package let user: String
    package let subscriptions: Int
    /// Up to ``filterLimit`` of the subscriptions' filters, sorted.
    package let filters: [TopicFilter]
    /// Whether the client is too slow for live delivery and is catching up from the log.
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
