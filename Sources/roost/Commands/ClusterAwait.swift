import ArgumentParser
import JSON
import Runtime

extension ClusterCommand {
    /// `roost cluster await`.
    struct Await: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Wait until every member is alive, ready and up to date.",
            discussion: """
                Run this in a rolling restart before you stop the next node. The command ends when every member has \
                everything that any member had when the command started. Do not wait for a lag of 0 instead: under \
                load it may never occur. The token needs the right to monitor.
                """)

        @Option(help: ArgumentHelp("Give up after this many seconds, with exit code 1.", valueName: "seconds"))
        var within = 60

        @Option(help: ArgumentHelp("Wait until the cluster has this many members, too.", valueName: "n"))
        var members = 1

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let clock = ContinuousClock()
            let deadline = clock.now + .seconds(within)
            var progress = CatchingUp(fewest: members)
            while true {
                let missing = try await progress.advance(client)
                guard let missing else { return writeLine("every member is alive and up to date") }
                guard clock.now < deadline else {
                    throw CommandFailure.refused(code: "NOT_CAUGHT_UP", message: "after \(within) s, \(missing)")
                }
                try await Task.sleep(for: .milliseconds(100))
            }
        }
    }
}

/// Checks whether every cluster member has replicated all records that existed when the check started.
private struct CatchingUp {
    /// The minimum number of members to wait for. A node that has just started lists only itself as a member, so
    /// without this minimum the check could succeed too early.
    let fewest: Int
    /// For each replicated log, the position that every member must reach. It is nil until all members have answered.
    /// It is then set once, to the highest position that any member has synced.
    private var target: [String: UInt64]?

    init(fewest: Int) { self.fewest = fewest }

    /// Queries every member once. Returns the reason to keep waiting, or nil if the cluster is up to date.
    mutating func advance(_ client: ClientOptions) async throws -> String? {
        var statuses: [(name: String, status: JSONView)] = []
        do {
            let first = try await RESTClient(client).call(.GET, "/api/v1/cluster")
            for member in first["members"]?.elements() ?? [] where member["state"]?.string != "left" {
                let (name, state) = (member["name"]?.string ?? "?", member["state"]?.string ?? "?")
                guard state == "alive" else { return "\(name) is \(state)" }
                let address = try client.address(of: member)
                let rest = RESTClient(addresses: [address], token: client.bearer)
                // Operators often drain a node (move its clients away) before they stop it. A drained node reports "not
                // ready", but it still replicates. So treat it as ready.
                if let reason = try await rest.unreadiness(), reason != OperatorDrain.reason {
                    return "\(name) is not ready: \(reason)"
                }
                let status = try await rest.call(.GET, "/api/v1/cluster")
                for other in status["members"]?.elements() ?? [] where other["state"]?.string != "left" {
                    guard other["state"]?.string == "alive", other["connected"]?.bool == true else {
                        return "\(name) does not see \(other["name"]?.string ?? "?")"
                    }
                }
                statuses.append((name, status))
            }
        } catch {
            return "\(error)"
        }
        let holdings = try statuses.map { (name: $0.name, vector: try Self.vector($0.status)) }
        guard holdings.count >= fewest else { return "there are \(holdings.count) of \(fewest) members" }
        if target == nil {
            target = holdings.reduce(into: [:]) { target, holding in
                target.merge(holding.vector) { max($0, $1) }
            }
        }
        for (name, vector) in holdings {
            let behind = (target ?? [:]).count { vector[$0.key, default: 0] < $0.value }
            if behind > 0 { return "\(name) is behind in \(behind) journals" }
        }
        return nil
    }

    private static func vector(_ status: JSONView) throws -> [String: UInt64] {
        var vector: [String: UInt64] = [:]
        for (origin, slots) in try ClusterCommand.vector(in: status).members() {
            for (slot, position) in slots.members() {
                vector["\(origin) \(slot)"] = UInt64(String(decoding: position.bytes, as: UTF8.self))
            }
        }
        return vector
    }
}
