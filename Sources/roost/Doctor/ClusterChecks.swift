import Glibc
import JSON
import Runtime

/// Checks a running cluster from this machine. It queries every member directly.
struct ClusterChecks: Sendable {
    private let nodes: [Node]
    private let token: String?

    /// The replication lag, in records, above which the check warns about a member.
    private static let lagLimit = 10_000.0
    /// The largest accepted difference between two members' clocks, in seconds. Clock skew makes messages appear in the
    /// wrong order.
    private static let clockLimit = 0.5
    private static let timeout: Duration = .seconds(5)

    /// A cluster member, with the status and metrics that it reports.
    fileprivate struct Node: Sendable {
        let name: String
        let id: String
        let state: String
        /// Whether the first node that we queried has a replication connection to this member.
        let isConnected: Bool
        let address: ServerAddress?
        /// Why this member does not accept messages; nil if it accepts them.
        var unreadiness: String?
        /// Why this member could not be queried.
        var failure: String?
        var metrics: NodeMetrics?
        /// Whether this member refused the request for its metrics.
        var refusesMetrics = false
        /// How far this member's clock is ahead of ours, in seconds. It is a range because of the network delay.
        var lead: ClosedRange<Double>?
    }

    /// Gets the member list from the first node that responds, and then asks each member for its status.
    init(_ client: ClientOptions) async throws {
        let token = client.bearer
        self.token = token
        let rest = try RESTClient(client)
        let status = try await answer(within: Self.timeout) { try await rest.call(.GET, "/api/v1/cluster") }
        let first = rest.addresses.count == 1 ? rest.addresses.first : nil
        let members = (status["members"]?.elements() ?? []).filter { $0["state"]?.string != "left" }
        let found = members.map { member in
            let id = member["id"]?.string ?? ""
            // `isFirst` marks the node that supplied the member list. If the user gave only one address, keep using it
            // for this node, because the node's advertised address may be unreachable from this machine.
            let isFirst = id == status["node"]?["id"]?.string
            return Node(
                name: member["name"]?.string ?? "?", id: id, state: member["state"]?.string ?? "?",
                isConnected: isFirst || member["connected"]?.bool == true,
                address: isFirst && first != nil ? first : try? client.address(of: member))
        }
        nodes = await withTaskGroup(of: (Int, Node).self) { group in
            for (index, node) in found.enumerated() {
                group.addTask { (index, node.isRunning ? await node.queried(token, Self.timeout) : node) }
            }
            var nodes = found
            for await (index, node) in group { nodes[index] = node }
            return nodes
        }
    }

    func findings() async -> [Finding] {
        if let node = nodes.first(where: \.refusesMetrics) {
            let refusal = Finding.problem(
                "metrics", "\(node.name) refuses to show its metrics, so the other cluster checks cannot run",
                "Pass --token with the role admin, or with a role that grants monitor.")
            return members() + [refusal]
        }
        return members() + [versions(), clocks()] + (await strangers()) + replication() + disks()
    }

    private func members() -> [Finding] {
        var findings: [Finding] = []
        for node in nodes {
            switch node.state {
            case "alive", "suspect":
                if let failure = node.failure {
                    findings.append(
                        .problem(
                            "members", "\(node.name) is \(node.state), but does not respond here: \(failure)",
                            "Open its client port to this machine. If the node hangs, restart it."
                        ))
                } else if node.unreadiness == OperatorDrain.reason {
                    findings.append(
                        .warning(
                            "members", "\(node.name) is drained and accepts no clients",
                            "When its maintenance is over, run roost cluster undrain with its --url."))
                } else if let reason = node.unreadiness {
                    findings.append(
                        .problem(
                            "members", "\(node.name) accepts no messages: \(reason)",
                            "Check its disk and its log. Meanwhile, clients can use the other nodes."))
                }
            default:
                findings.append(
                    .problem(
                        "members", "\(node.name) is \(node.state)",
                        "Start it. If it is lost for good, run: roost cluster forget \(node.id). "
                            + "Until then, it still counts as a replica for \"replicated\"."
                    ))
            }
        }
        return findings.isEmpty
            ? [.ok("members", "\(nodes.count) of \(nodes.count) respond and accept messages")] : findings
    }

    private func versions() -> Finding {
        let versions = reporting.map {
            ($0.name, $0.metrics?.text("roost_build_info", label: "version") ?? "an older version")
        }
        let distinct = Set(versions.map(\.1)).sorted()
        guard distinct.count > 1 else { return .ok("versions", "all run \(distinct.first ?? "an unknown version")") }
        return .warning(
            "versions", versions.map { "\($0) runs \($1)" }.joined(separator: ", "),
            "Finish the upgrade: install the newest version on all nodes, and restart them one after another.")
    }

    private func clocks() -> Finding {
        let leads = reporting.compactMap { node in node.lead.map { (name: node.name, lead: $0) } }
        guard let slowest = leads.min(by: { $0.lead.upperBound < $1.lead.upperBound }),
            let fastest = leads.max(by: { $0.lead.lowerBound < $1.lead.lowerBound })
        else { return .ok("clocks", "no node reports its time") }
        let distance = fastest.lead.lowerBound - slowest.lead.upperBound
        guard distance > Self.clockLimit else {
            let most = fastest.lead.upperBound - slowest.lead.lowerBound
            return .ok("clocks", "at most \(Int((max(0, most) * 1_000).rounded(.up))) ms apart")
        }
        return .problem(
            "clocks", "\(fastest.name) is \((distance * 10).rounded() / 10) s ahead of \(slowest.name)",
            "Synchronise both with chrony or systemd-timesyncd. The order and expiry of messages depend on them.")
    }

    /// Detects nodes that try to join with the wrong cluster key or cluster name. Members refuse packets from such
    /// nodes, so this check looks for a rising count of refused packets.
    private func strangers() async -> [Finding] {
        let before = reporting.map { ($0, $0.refusals) }.filter { $0.1 > 0 }
        var findings: [Finding] = []
        if !before.isEmpty { try? await Task.sleep(for: .seconds(3)) }
        for (node, count) in before {
            let now = await node.queried(token, Self.timeout)
            guard now.refusals > count else { continue }
            findings.append(
                .problem(
                    "cluster key", "\(node.name) refuses another node, because it has another cluster key or name",
                    "Configure the same cluster-key-file and cluster on all nodes. "
                        + "The log of \(node.name) contains the other node's address."
                ))
        }
        return findings.isEmpty ? [.ok("cluster key", "no node is refused by another")] : findings
    }

    private func replication() -> [Finding] {
        var findings: [Finding] = []
        var most = 0.0
        for node in nodes where node.isRunning {
            let lag = reporting.flatMap { $0.metrics?.values("roost_lane_lag", "id=\"\(node.id)\"") ?? [] }.max() ?? 0
            most = max(most, lag)
            if !node.isConnected {
                findings.append(
                    .problem(
                        "replication", "\(node.name) is alive, but no records reach it",
                        "Open its bus port (TCP) in both directions."))
            } else if lag > Self.lagLimit {
                findings.append(
                    .warning(
                        "replication", "\(node.name) is \(Int(lag)) records behind",
                        "If the number does not fall, check its disk and its network."))
            }
        }
        return findings.isEmpty ? [.ok("replication", "no member is more than \(Int(most)) records behind")] : findings
    }

    private func disks() -> [Finding] {
        let findings = reporting.flatMap { node in
            let metrics = node.metrics!
            let (free, size) = (metrics.total("roost_disk_free_bytes"), metrics.total("roost_disk_size_bytes"))
            var findings = [
                Finding.fullness(
                    "disks", free: free, of: size, "\(node.name) has \(bytes(free)) of \(bytes(size)) free",
                    "Free disk space, delete topics, or shorten their retention. A full node refuses messages.")
            ]
            if metrics.total("roost_log_damaged_parts_total") > 0 {
                findings.append(
                    .warning(
                        "disks", "the disk of \(node.name) has damaged data, which is restored from other nodes",
                        "Replace the disk, because it will probably lose more data."))
            }
            let (open, limit) = (metrics.total("process_open_fds"), metrics.total("process_max_fds"))
            if limit > 0, open > 0.8 * limit {
                findings.append(
                    .warning(
                        "open files", "\(node.name) has \(Int(open)) of at most \(Int(limit)) files open",
                        "Raise its hard limit with LimitNOFILE= in the systemd unit, or spread clients over more nodes."
                    ))
            }
            return findings
        }
        let problems = findings.filter { $0.result != .ok }
        return problems.isEmpty ? [.ok("disks", "all nodes have free space")] : problems
    }

    /// The members whose metrics are known.
    private var reporting: [Node] { nodes.filter { $0.metrics != nil } }
}

extension ClusterChecks.Node {
    fileprivate var isRunning: Bool { state == "alive" || state == "suspect" }

    /// The number of packets that this member has refused because the sender had a different cluster key or cluster
    /// name.
    fileprivate var refusals: Double {
        ["forged", "unknownKey", "wrongCluster"].reduce(0) { sum, reason in
            ["roost_gossip_packets_refused_total", "roost_bus_frames_refused_total"].reduce(sum) {
                $0 + (metrics?.total($1, "reason=\"\(reason)\"") ?? 0)
            }
        }
    }

    /// Returns a copy of this member with its current status and metrics.
    fileprivate func queried(_ token: String?, _ timeout: Duration) async -> Self {
        var node = self
        guard let address else {
            node.failure = "its address for clients is unknown"
            return node
        }
        let rest = RESTClient(addresses: [address], token: token)
        do {
            node.unreadiness = try await answer(within: timeout) { try await rest.unreadiness() }
            let (metrics, begin, end) = try await answer(within: timeout) {
                let begin = secondsSince1970()
                let text = try await rest.bytes("/metrics")
                return (NodeMetrics(text), begin, secondsSince1970())
            }
            node.metrics = metrics
            // The member read its clock at some time between `begin` and `end`. So the difference between the two
            // clocks is known only as a range.
            node.lead = metrics.values("roost_clock_seconds").first.map { $0 - end...$0 - begin }
        } catch CommandFailure.refused(let code, _) where code == "PERMISSION_DENIED" || code == "AUTH_REQUIRED" {
            node.refusesMetrics = true
        } catch {
            node.failure = (error as? CommandFailure)?.sentence ?? "\(error)"
        }
        return node
    }
}

private func secondsSince1970() -> Double {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    return Double(now.tv_sec) + Double(now.tv_nsec) / 1e9
}
