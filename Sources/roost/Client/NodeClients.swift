import JSON

/// Selects the nodes to which a command sends its REST requests.
enum NodeClients {
    /// Returns the REST clients to query.
    ///
    /// With `all`, there is one client per live node, paired with the node's name. Without `all`, there is a single
    /// client with an empty name; it uses the first address that responds.
    ///
    /// - Parameter skipped: called with the name of each node that is left out, although it may still be running.
    static func of(_ client: ClientOptions, all: Bool, skipped: (String) -> Void = { _ in }) async throws -> [(
        node: String, rest: RESTClient
    )] {
        let first = try RESTClient(client)
        guard all else { return [("", first)] }
        let status = try await first.call(.GET, "/api/v1/cluster")
        let living = (status["members"]?.elements() ?? []).filter {
            $0["state"]?.string == "alive" || $0["state"]?.string == "suspect"
        }
        for member in status["members"]?.elements() ?? [] {
            let state: String = member["state"]?.string ?? ""
            if state == "dead" || state == "absent" { skipped(member["name"]?.string ?? "?") }
        }
        // If there is only one live node, use the address that the user gave. The node's advertised address may be
        // unreachable, for example if it runs in a container.
        guard living.count > 1 else { return [(status["node"]?["name"]?.string ?? "?", first)] }
        return try living.map { member in
            let address = try client.address(of: member)
            return (member["name"]?.string ?? "?", RESTClient(addresses: [address], token: client.bearer))
        }
    }
}
