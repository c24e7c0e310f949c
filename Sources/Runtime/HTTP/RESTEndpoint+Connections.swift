import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model

/// `/api/v1/connections`: lists the clients connected to this node. Requires the right to monitor. Operators can also
/// disconnect clients.
extension RESTEndpoint {
    /// The maximum number of connections in one response.
    private static let connectionLimit = 1_000

    func listConnections(_ request: Request) async throws -> Response {
        let principal = try principal(request).get()
        let ports = fronts.values.sorted { $0.index < $1.index }
        if let refusal = await ports[0].refusalOfMonitoring(to: principal) { throw refusal }
        var (search, position) = try connectionSearch(request)
        if let order = search.order {
            let found = await firstConnections(search, by: order, of: ports)
            return .success { $0.connections(found, next: nil) }
        }
        var found: [ConnectionDescription] = []
        while position.loop < ports.count {
            let page = await ports[position.loop].connections(from: position.connection.index, search)
            found += page.connections
            search.limit -= page.connections.count
            let isOver = page.next == nil
            let next = ConnectionID(index: page.next ?? 0, generation: 0)
            position = ConnectionNumber(loop: isOver ? position.loop + 1 : position.loop, connection: next)
            // If the search stopped early, end the response here. Either the page is full, or the search has examined
            // too many connections. The client can request the rest, starting at `next`.
            if !isOver { break }
        }
        let next = position.loop < ports.count ? position.description : nil
        return .success { $0.connections(found, next: next) }
    }

    /// Returns the top `search.limit` connections of the node, sorted by `order`. Fetches the connections of each event
    /// loop in pages.
    private func firstConnections(
        _ search: ConnectionSearch, by order: ConnectionSearch.Order, of ports: [FrontPort]
    ) async -> [ConnectionDescription] {
        var found: [ConnectionDescription] = []
        for port in ports {
            var position: UInt32? = 0
            while let from = position {
                let page = await port.connections(from: from, search)
                found = Array(
                    (found + page.connections).sorted { $0.measure(order) > $1.measure(order) }.prefix(search.limit))
                position = page.next
            }
        }
        return found
    }

    private func connectionSearch(_ request: Request) throws(Refusal) -> (ConnectionSearch, from: ConnectionNumber) {
        var search = ConnectionSearch(user: request.query("user"))
        if let text = request.query("address") {
            guard let address = NetworkAddress(text) else { throw .invalidMessage("\"address\" must be an IP address") }
            search.address = address.subscriber  // connections store their address in this form, too
        }
        if let text = request.query("limit") {
            guard let limit = Int(text), (1...Self.connectionLimit).contains(limit) else {
                throw .invalidMessage("\"limit\" must be a number from 1 to \(Self.connectionLimit)")
            }
            search.limit = limit
        }
        if let text = request.query("sort") {
            guard let order = ConnectionSearch.Order(rawValue: text), request.query("from") == nil else {
                let orders = ConnectionSearch.Order.allCases.map { "\"\($0.rawValue)\"" }.joined(separator: ", ")
                throw .invalidMessage("\"sort\" must be one of \(orders), and cannot be combined with \"from\"")
            }
            search.order = order
        }
        guard let text = request.query("from") else {
            return (search, ConnectionNumber(loop: 0, connection: ConnectionID(index: 0, generation: 0)))
        }
        guard let position = ConnectionNumber(text) else {
            throw .invalidMessage("\"from\" must be the \"next\" of the previous response")
        }
        return (search, position)
    }

    func disconnect(_ request: Request, _ context: RoostContext) async throws -> Response {
        let text = context.parameters.get("id") ?? ""
        let principal = try await authorizeDisconnecting(text.excerpt(), request, context)
        guard let number = ConnectionNumber(text),
            let port = fronts.values.first(where: { $0.index == number.loop }),
            let user = await port.disconnect(number.connection)
        else {
            let words = "this node has no connection \"\(text.excerpt())\": it may have ended"
            return .json(.notFound, errorEnvelope(code: "CONNECTION_NOT_FOUND", message: words))
        }
        record(AuditedAction(.disconnect, on: text, user.isEmpty ? "" : "of \(user)"), by: principal, context)
        return .success { writer in
            writer.beginObject()
            writer.key("id")
            writer.string(text)
            writer.key("disconnected")
            writer.bool(true)
            writer.endObject()
        }
    }

    /// Disconnects all connections of one user from this node.
    func disconnectUser(_ request: Request, _ context: RoostContext) async throws -> Response {
        _ = try self.principal(request).get()
        guard let user = request.query("user"), !user.isEmpty else {
            throw Refusal.invalidMessage("\"user\" is missing; it must be the name of the user to disconnect")
        }
        let principal = try await authorizeDisconnecting(user, request, context)
        var count = 0
        for port in fronts.values {
            var position: UInt32? = 0
            while let from = position {
                let ended = await port.disconnect(user: user, from: from)
                (count, position) = (count + ended.count, ended.next)
            }
        }
        if count > 0 {
            record(
                AuditedAction(.disconnect, on: user, "all connections at this node: \(count)"), by: principal, context)
        }
        return .success { [count] writer in
            writer.beginObject()
            writer.key("user")
            writer.string(user)
            writer.key("disconnected")
            writer.integer(Int64(count))
            writer.endObject()
        }
    }

    /// Returns a user who may disconnect clients. Otherwise, records the attempt in the audit log and throws.
    private func authorizeDisconnecting(
        _ object: String, _ request: Request, _ context: RoostContext
    ) async throws -> Principal {
        let principal = try principal(request).get()
        do {
            _ = try await operatorName(request, context)
            return principal
        } catch let refusal as Refusal {
            record(AuditedAction(.disconnect, on: object, refusal: refusal), by: principal, context)
            throw refusal
        }
    }
}

extension ConnectionDescription {
    fileprivate func measure(_ order: ConnectionSearch.Order) -> Double {
        switch order {
        case .queue: Double(queuedBytes)
        case .rate: rate
        case .subscriptions: Double(session.subscriptions)
        }
    }
}

extension JSONWriter {
    fileprivate mutating func connections(_ connections: [ConnectionDescription], next: String?) {
        beginObject()
        key("connections")
        beginArray()
        for connection in connections { self.connection(connection) }
        endArray()
        key("next")
        if let next { string(next) } else { null() }
        endObject()
    }

    private mutating func connection(_ connection: ConnectionDescription) {
        let session = connection.session
        beginObject()
        for (name, text): (StaticString, String) in [
            ("id", connection.id.description), ("session", session.name), ("user", session.user),
            ("protocol", connection.dialect),
        ] {
            key(name)
            string(text)
        }
        key("address")
        if let address = connection.address { string(address.description) } else { null() }
        key("subscriptions")
        unsigned(UInt64(session.subscriptions))
        key("topics")
        beginArray()
        for filter in session.filters { string(filter.text) }
        endArray()
        key("queuedBytes")
        unsigned(UInt64(connection.queuedBytes))
        key("rate")
        double((connection.rate * 10).rounded() / 10)
        key("behind")
        bool(session.isBehind)
        key("refusals")
        beginArray()
        for refusal in session.refusals {
            beginObject()
            let time = text(of: refusal.time)
            for (name, text): (StaticString, String) in [
                ("time", time), ("topic", refusal.filter.text), ("reason", refusal.reason),
            ] {
                key(name)
                string(text)
            }
            endObject()
        }
        endArray()
        endObject()
    }
}
