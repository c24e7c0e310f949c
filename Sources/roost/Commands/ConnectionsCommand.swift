import ArgumentParser
import JSON

/// `roost connections`: lists the clients of one node or of all nodes.
struct ConnectionsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "connections", abstract: "List the clients that are connected to a node.",
        discussion: """
            A node lists only its own connections; --all asks every node. RATE is how many messages a second the \
            client sends. QUEUED is the number of bytes that wait to be sent to it. BEHIND means that the client reads \
            too slowly and gets its messages from the log.
            """)

    @Option(help: "List only connections of this user.")
    var user: String?

    @Option(help: "List only connections from this address.")
    var address: String?

    @Option(help: ArgumentHelp("List the first 1000 of each node by queue, rate or subscriptions.", valueName: "order"))
    var sort: Order?

    @Flag(help: "Ask every node of the cluster.")
    var all = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        var found: [(node: String, connection: JSONView)] = []
        for (node, rest) in try await NodeClients.of(client, all: all) {
            var next: String?
            repeat {
                var path = "/api/v1/connections?limit=1000"
                for (name, value) in [("user", user), ("address", address), ("sort", sort?.rawValue), ("from", next)] {
                    if let value { path += "&\(name)=\(pathSegment(value))" }
                }
                let answer = try await rest.call(.GET, path)
                if client.json { writeLine(answer.bytes) }
                found += (answer["connections"]?.elements() ?? []).map { (node, $0) }
                next = answer["next"]?.string
            } while next != nil
        }
        if let sort { found.sort { sort.measure($0.connection) > sort.measure($1.connection) } }
        guard !client.json else { return }
        var rows = [["ID", "USER", "ADDRESS", "PROTOCOL", "SUBSCRIPTIONS", "RATE", "QUEUED", "BEHIND"]]
        rows += found.map { _, connection in
            let texts = ["id", "user", "address", "protocol"].map { connection[$0]?.string ?? "-" }
            let numbers = ["subscriptions", "rate", "queuedBytes"].map { Order.number(connection[$0]) }
            return texts + numbers + [connection["behind"]?.bool == true ? "yes" : "no"]
        }
        if all { rows = zip(["NODE"] + found.map(\.node), rows).map { [$0] + $1 } }
        for line in table(rows) { writeLine(line) }
    }
}

extension ConnectionsCommand {
    /// The sort order of the list.
    enum Order: String, ExpressibleByArgument, CaseIterable {
        case queue, rate, subscriptions

        func measure(_ connection: JSONView) -> Double {
            let name =
                switch self {
                case .queue: "queuedBytes"
                case .rate: "rate"
                case .subscriptions: "subscriptions"
                }
            return Double(Self.number(connection[name])) ?? 0
        }

        /// Returns a JSON number as text, exactly as the node sent it; "0" if the number is missing.
        static func number(_ view: JSONView?) -> String {
            view.map { String(decoding: $0.bytes, as: UTF8.self) } ?? "0"
        }
    }
}

/// `roost disconnect`: closes one connection, or all connections of a user.
struct DisconnectCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "disconnect", abstract: "Disconnect a client from a node, or a user from every node.",
        discussion:
            "The node closes the connection with code 1008. The client can connect again as long as its token is valid."
    )

    @Argument(help: "The id of a connection to the node at --url, from roost connections.")
    var connection: String?

    @Option(help: "The node that has the connection. Give it if --url is a load balancer.")
    var node: String?

    @Option(help: "Disconnect all clients of this user, on every node.")
    var user: String?

    @OptionGroup var client: ClientOptions

    func validate() throws {
        guard (connection == nil) != (user == nil) else {
            throw ValidationError("Give the id of a connection, or --user.")
        }
        if node != nil, user != nil { throw ValidationError("Give --node only with the id of a connection.") }
    }

    func run() async throws {
        if let user { return try await disconnect(user) }
        let connection = connection ?? ""
        let query = node.map { "?node=\(pathSegment($0))" } ?? ""
        let ended = try await RESTClient(client).call(.DELETE, "/api/v1/connections/\(pathSegment(connection))\(query)")
        writeLine(client.json ? Array(ended.bytes) : Array("disconnected \(connection)".utf8))
    }

    private func disconnect(_ user: String) async throws {
        let nodes = try await NodeClients.of(client, all: true) { node in
            writeError("roost: \(node) is down or cut off: repeat this command when it is back")
        }
        // One failing node must not leave the user connected to the remaining nodes.
        var failure: (any Error)?
        for (node, rest) in nodes {
            do {
                let ended = try await rest.call(.DELETE, "/api/v1/connections?user=\(pathSegment(user))")
                let count = ended["disconnected"]?.unsigned ?? 0
                writeLine(client.json ? Array(ended.bytes) : Array("\(node): \(count) disconnected".utf8))
            } catch {
                writeError("roost: the user may still be connected to \(node)")
                failure = error
            }
        }
        if let failure { throw failure }
    }
}
