import ArgumentParser
import JSON

/// `roost cluster`: shows the cluster as a node sees it, and drains or removes nodes.
struct ClusterCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cluster", abstract: "Show the cluster, and drain or remove nodes.",
        subcommands: [Show.self, Await.self, Drain.self, Undrain.self, Leave.self, Forget.self],
        defaultSubcommand: Show.self)

    /// `roost cluster show`.
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Show the members of the cluster, as one node sees them.")

        @Flag(help: "Also show the last position of every journal.")
        var vector = false

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let status = try await RESTClient(client).call(.GET, "/api/v1/cluster")
            if client.json { return writeLine(status.bytes) }
            writeLine("cluster \(status["cluster"]?.string ?? "?"), seen by \(status["node"]?["name"]?.string ?? "?")")
            var rows = [["NAME", "ID", "STATE", "INCARNATION", "LISTEN", "LANE", "LAG"]]
            for member in status["members"]?.elements() ?? [] {
                rows.append([
                    member["name"]?.string ?? "", member["id"]?.string ?? "", member["state"]?.string ?? "",
                    number(member["incarnation"]), member["listen"]?.string ?? "-",
                    member["connected"]?.bool == true ? "up" : "down", number(member["lag"]),
                ])
            }
            for line in table(rows) { writeLine(line) }
            if let digest = status["digest"]?.string { writeLine("digest \(digest)") }
            guard vector else { return }
            for (origin, slots) in try ClusterCommand.vector(in: status).members() {
                let positions = slots.members().map { "\($0.key):\(number($0.value))" }.joined(separator: " ")
                writeLine("\(origin)  \(positions)")
            }
        }
    }

    /// Returns the positions in a response to `GET /api/v1/cluster`. Throws if the node has left them out.
    static func vector(in status: JSONView) throws(CommandFailure) -> JSONView {
        guard let vector = status["vector"] else {
            throw .refused(
                code: "PERMISSION_DENIED", message: "reading the positions needs a token with the right to monitor")
        }
        return vector
    }

    /// `roost cluster drain`.
    struct Drain: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Move the clients of the node at --url to other nodes.",
            discussion: """
                The node refuses new WebSockets and event streams, and /readyz fails. It remains a member, and still \
                answers HTTP requests. The command returns at once. "roost cluster undrain" or a restart ends the drain.
                """)

        @Option(help: "The time over which the clients move. (default: drain-seconds of the node)")
        var seconds: Int?

        @Flag(help: "Drain the node even if no other member is alive.")
        var force = false

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let path = "/api/v1/cluster/drain?force=\(force)" + (seconds.map { "&seconds=\($0)" } ?? "")
            let state = try await oneNode(client, "the node to drain").call(.POST, path)
            if client.json { return writeLine(state.bytes) }
            let name = state["node"]?.string ?? "?"
            writeLine("\(name) is drained; its clients move within \(number(state["seconds"])) s")
        }
    }

    /// `roost cluster undrain`.
    struct Undrain: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Let the drained node at --url accept clients again.")

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let state = try await oneNode(client, "the drained node").call(.DELETE, "/api/v1/cluster/drain")
            if client.json { return writeLine(state.bytes) }
            writeLine("\(state["node"]?.string ?? "?") accepts clients")
        }
    }

    /// `roost cluster leave`.
    struct Leave: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Remove the node at --url from the cluster for good, and stop it.",
            discussion: """
                The node moves its clients to other nodes and waits until every living member has all its data on \
                disk. Then it leaves the cluster and no longer counts for "replicated". Its data directory does not \
                change. If you start it again with this directory, it joins as a new, empty node and moves the old \
                data to a separate folder.
                """)

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let node = try oneNode(client, "the node that leaves the cluster")
            let left = try await node.call(.POST, "/api/v1/cluster/leave")
            writeLine(client.json ? Array(left.bytes) : Array(sentence(left, "has left the cluster").utf8))
        }
    }

    /// `roost cluster forget`.
    struct Forget: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Permanently remove a member that is dead or away.",
            discussion: """
                The member no longer counts for "replicated". If it comes back, the cluster rejects it. It then starts \
                again as a new, empty node and moves its old data to a separate folder. The cluster loses data that \
                only this member had.

                A node that starts without its data directory joins as a new member. Its old identity remains as a \
                dead member with the same name. --dead removes all dead members at once.
                """)

        @Argument(help: "The member's id, or its name if no other member has the same name.")
        var node: String?

        @Flag(help: "Remove all members that are dead or absent.")
        var dead = false

        @Flag(help: "Remove the member even if no majority of the members is alive.")
        var force = false

        @OptionGroup var client: ClientOptions

        func validate() throws {
            guard (node == nil) == dead else {
                throw ValidationError("Name the member to remove, or use --dead to remove all dead members.")
            }
        }

        func run() async throws {
            guard let node else { return try await forgetDead() }
            try await forget(node)
        }

        private func forgetDead() async throws {
            let status = try await RESTClient(client).call(.GET, "/api/v1/cluster")
            let gone = (status["members"]?.elements() ?? []).filter { member in
                member["state"]?.string == "dead" || member["state"]?.string == "absent"
            }
            if gone.isEmpty, !client.json { writeLine("no member is dead") }
            for member in gone { try await forget(member["id"]?.string ?? "") }
        }

        private func forget(_ member: String) async throws {
            let path = "/api/v1/cluster/members/\(pathSegment(member))\(force ? "?force=true" : "")"
            let removed = try await RESTClient(client).call(.DELETE, path)
            writeLine(client.json ? Array(removed.bytes) : Array(sentence(removed, "is forgotten").utf8))
        }
    }

    /// Returns a client for a command that is meant for one specific node. Throws if the user gave several addresses.
    private static func oneNode(_ client: ClientOptions, _ meaning: String) throws(CommandFailure) -> RESTClient {
        guard try client.addresses().count == 1 else { throw .configuration("give exactly one --url: \(meaning)") }
        return try RESTClient(client)
    }

    private static func number(_ view: JSONView?) -> String {
        view.map { String(decoding: $0.bytes, as: UTF8.self) } ?? "?"
    }

    private static func sentence(_ removed: JSONView, _ what: String) -> String {
        "\(removed["name"]?.string ?? "?") (\(removed["id"]?.string ?? "?")) \(what); members: \(number(removed["members"]))"
    }
}
