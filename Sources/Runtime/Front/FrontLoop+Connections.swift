import Broker
import Model

/// A client's connection, as operators see it.
package struct ConnectionDescription: Sendable {
    package let id: ConnectionNumber
    package let session: SessionSummary
    /// The client's address, or its /64 network for IPv6; nil if unknown.
    package let address: NetworkAddress?
    /// The name of the client's protocol.
    package let dialect: String
    /// Bytes queued for sending.
    package let queuedBytes: Int
    /// Recent rate of messages from the client, per second.
    package let rate: Double
}

/// Identifies a connection on its node. Numbers are not reused while the process runs.
package struct ConnectionNumber: Hashable, Sendable, CustomStringConvertible {
    package let loop: Int
    package let connection: ConnectionID

    package init(loop: Int, connection: ConnectionID) {
        (self.loop, self.connection) = (loop, connection)
    }

    /// Parses `LOOP-INDEX-GENERATION`. Returns nil for anything else.
    package init?(_ text: String) {
        let parts = text.split(separator: "-", omittingEmptySubsequences: false)
        guard parts.count == 3, let loop = UInt16(parts[0]), let index = UInt32(parts[1]),
            let generation = UInt32(parts[2])
        else { return nil }
        self.init(loop: Int(loop), connection: ConnectionID(index: index, generation: generation))
    }

    package var description: String { "\(loop)-\(connection.index)-\(connection.generation)" }
}

/// Filters and sorts a list of connections.
package struct ConnectionSearch: Sendable {
    /// Only connections of this user; nil for all.
    package var user: String?
    /// Only connections from this address; nil for all.
    package var address: NetworkAddress?
    /// Maximum number of results.
    package var limit = 100
    /// Sort order; nil sorts by connection number.
    package var order: Order?

    /// The property by which connections are sorted, in descending order.
    package enum Order: String, Sendable, CaseIterable {
        case queue, rate, subscriptions
    }

    /// The maximum number of connection table entries that an event loop scans in one go. This limits how long the loop
    /// is blocked.
    static let scanLimit = 10_000
}

/// A page of a loop's connections.
package struct ConnectionPage: Sendable {
    package var connections: [ConnectionDescription] = []
    /// The index at which the next page starts; nil if this is the last page.
    package var next: UInt32?
}

extension FrontLoop {
    /// Lists the client connections, starting at index `first`. They are sorted by index unless `search` specifies
    /// another order.
    func connections(from first: UInt32, _ search: ConnectionSearch) -> ConnectionPage {
        var page = ConnectionPage()
        let end = min(sessions.endIndex, Int(first) + ConnectionSearch.scanLimit)
        if let order = search.order {
            // Sort first, so that only the top `limit` connections need a full description.
            let open = clients(min(Int(first), end)..<end, search).filter { $0.stage == .open }
            let found = open.map { ($0, measure($0, by: order)) }
            page.connections = found.sorted { $0.1 > $1.1 }.prefix(search.limit).compactMap { describe($0.0, search) }
            if end < sessions.endIndex { page.next = UInt32(end) }
            return page
        }
        for index in min(Int(first), end)..<end {
            guard let client = sessions.client(at: index), let description = describe(client, search)
            else { continue }
            guard page.connections.count < search.limit else {
                page.next = UInt32(index)
                return page
            }
            page.connections.append(description)
        }
        if end < sessions.endIndex { page.next = UInt32(end) }
        return page
    }

    /// The clients that match the search and whose connection index is in `indexes`.
    private func clients(_ indexes: Range<Int>, _ search: ConnectionSearch) -> [ClientConnection] {
        indexes.compactMap { index in
            guard let client = sessions.client(at: index),
                search.address == nil || search.address == client.address,
                search.user == nil || search.user == client.connection.flatMap({ load(of: $0, branches: [])?.user })
            else { return nil }
            return client
        }
    }

    private func measure(_ client: ClientConnection, by order: ConnectionSearch.Order) -> Double {
        switch order {
        case .queue: Double(client.queuedBytes)
        case .rate: client.messageRate.perSecond(at: settings.clock().monotonic)
        case .subscriptions:
            Double(client.connection.flatMap { load(of: $0, branches: client.branchConnections)?.subscriptions } ?? 0)
        }
    }

    /// Disconnects a user's clients. One call checks a limited number of connections, starting at index `first`.
    /// Returns how many clients were disconnected, and the index at which to continue.
    func disconnect(user: String, from first: UInt32) -> (count: Int, next: UInt32?) {
        let end = min(sessions.endIndex, Int(first) + ConnectionSearch.scanLimit)
        let found = clients(min(Int(first), end)..<end, ConnectionSearch(user: user)).compactMap(\.connection)
        let count = found.count { disconnect($0) != nil }
        return (count, end < sessions.endIndex ? UInt32(end) : nil)
    }

    private func describe(_ client: ClientConnection, _ search: ConnectionSearch) -> ConnectionDescription? {
        guard client.stage == .open, search.address == nil || search.address == client.address,
            let connection = client.connection,
            let session = summary(of: connection, branches: client.branchConnections),
            search.user == nil || search.user == session.user
        else { return nil }
        return ConnectionDescription(
            id: ConnectionNumber(loop: index, connection: connection), session: session, address: client.address,
            dialect: client.dialect.name, queuedBytes: client.queuedBytes,
            rate: client.messageRate.perSecond(at: settings.clock().monotonic))
    }

    /// Closes a client's connection with code 1008, and drops its postponed requests. These could otherwise keep
    /// running for minutes, even after the socket has closed.
    ///
    /// - Returns: the client's user; nil if the connection has already ended.
    func disconnect(_ connection: ConnectionID) -> String? {
        guard let client = client(connection), client.stage == .open || client.hasPostponedWork else { return nil }
        let user = summary(of: connection, branches: [])?.user ?? ""
        client.close(code: 1008, "an operator closed the connection")
        client.dropPostponedRequests()
        return user
    }
}

/// Measures how many messages per second a client sends, averaged over the current and the previous ping interval.
package struct MessageRate {
    package var count: UInt64 = 0
    private var marks: (earlier: Mark, later: Mark)

    private struct Mark {
        let count: UInt64
        let time: MonotonicTime
    }

    package init(at now: MonotonicTime) { marks = (Mark(count: 0, time: now), Mark(count: 0, time: now)) }

    /// Starts a new measuring interval. From now on, ``perSecond(at:)`` averages over this interval and the previous
    /// one.
    package mutating func mark(at now: MonotonicTime) { marks = (marks.later, Mark(count: count, time: now)) }

    /// The client's rate in messages per second. A period shorter than one second is treated as a full second.
    /// Otherwise, a new client's first message could show as thousands per second.
    package func perSecond(at now: MonotonicTime) -> Double {
        Double(count - marks.earlier.count) / max(1, (now - marks.earlier.time) / .seconds(1))
    }
}
