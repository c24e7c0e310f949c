import JSON

/// The activity of a cluster. Each rate is a per-second average since the previous update.
struct ClusterActivity: Sendable {
    var cluster = ""
    var nodes: [Node] = []
    /// Sorted by message rate, highest first.
    var topics: [Topic] = []
    /// Sorted by queued bytes, highest first.
    var connections: [Connection] = []
    /// A note for the user. It says which data is left out for lack of permission.
    var note: String?

    struct Node: Sendable {
        let name: String
        let state: String
        /// Messages published per second; nil if unknown.
        var published: Double?
        var delivered: Double?
        var connections: Double?
        /// This node's replication lag, in records. Every other node reports how far this node is behind it, and the
        /// highest value is used.
        var lag: Double?
        /// CPU usage as a percentage of one core.
        var processor: Double?
        var memory: Double?
        var diskFree: Double?
        var diskSize: Double?
    }

    struct Topic: Sendable {
        let name: String
        let rate: Double
        let messages: UInt64
        let bytes: UInt64
        let subscribers: UInt64
    }

    struct Connection: Sendable {
        let node: String
        let id: String
        let user: String
        let address: String
        let dialect: String
        let subscriptions: UInt64
        let queuedBytes: UInt64
        let isBehind: Bool
    }
}

/// Queries a cluster repeatedly and computes rates.
actor ActivityWatch {
    private let client: ClientOptions
    private var counters: [String: (at: ContinuousClock.Instant, metrics: NodeMetrics)] = [:]
    private var heads: [String: (at: ContinuousClock.Instant, count: UInt64)] = [:]
    private var rates: [String: ClusterActivity.Topic] = [:]
    /// The last topic name on the previous page. The next update continues after it, or starts from the first topic if
    /// this is nil.
    private var lastName: String?

    /// The page size of the topic list. Each update queries one page.
    private static let topicsPerUpdate = 100
    private static let parallelRequests = 8
    private static let timeout: Duration = .seconds(5)

    init(_ client: ClientOptions) { self.client = client }

    /// - Parameter advances: whether the next update moves on to the next page of topics.
    func update(advances: Bool = true) async throws -> ClusterActivity {
        let rest = try RESTClient(client)
        let status = try await answer(within: Self.timeout) { try await rest.call(.GET, "/api/v1/cluster") }
        var activity = ClusterActivity(cluster: status["cluster"]?.string ?? "?")
        let members = (status["members"]?.elements() ?? []).filter { $0["state"]?.string != "left" }
        let own = status["node"]?["id"]?.string
        let answers = await inParallel(members) { [client] member in
            await NodeAnswer(member, client, isFirst: member["id"]?.string == own)
        }
        for (member, reported) in zip(members, answers) {
            activity.nodes.append(node(member, reported, all: answers))
            activity.connections += reported.connections
            activity.note = activity.note ?? reported.refusal
        }
        activity.connections.sort { ($0.queuedBytes, $0.subscriptions) > ($1.queuedBytes, $1.subscriptions) }
        activity.topics = try await topics(rest, advances: advances)
        return activity
    }

    private func node(_ member: JSONView, _ reported: NodeAnswer, all: [NodeAnswer]) -> ClusterActivity.Node {
        let id = member["id"]?.string ?? ""
        var node = ClusterActivity.Node(name: member["name"]?.string ?? "?", state: member["state"]?.string ?? "?")
        guard let metrics = reported.metrics else {
            counters[id] = nil
            return node
        }
        if let (at, before) = counters[id] {
            let seconds = (reported.at - at) / .seconds(1)
            func rate(_ name: String) -> Double { max(0, metrics.total(name) - before.total(name)) / seconds }
            node.published = rate("roost_messages_published_total")
            node.delivered = rate("roost_messages_delivered_total")
            node.processor = 100 * rate("process_cpu_seconds_total")
        }
        counters[id] = (reported.at, metrics)
        node.connections = metrics.total("roost_connections")
        node.lag = all.flatMap { $0.metrics?.values("roost_lane_lag", "id=\"\(id)\"") ?? [] }.max()
        node.memory = metrics.values("process_resident_memory_bytes").first
        node.diskFree = metrics.values("roost_disk_free_bytes").first
        node.diskSize = metrics.values("roost_disk_size_bytes").first
        return node
    }

    private func topics(_ rest: RESTClient, advances: Bool) async throws -> [ClusterActivity.Topic] {
        let path = "/api/v1/topics?limit=\(Self.topicsPerUpdate)" + (lastName.map { "&after=\(pathSegment($0))" } ?? "")
        let answered = try await answer(within: Self.timeout) { try await rest.call(.GET, path) }
        let names = (answered["topics"]?.elements() ?? []).compactMap { $0["name"]?.string }
        let descriptions = await inParallel(names) { name in
            try? await answer(within: Self.timeout) {
                try await rest.call(.GET, "/api/v1/topics/\(pathSegment(name))")
            }
        }
        if lastName == nil, answered["more"]?.bool != true { rates = [:] }
        let now = ContinuousClock.now
        for (name, description) in zip(names, descriptions) {
            guard let description else {
                (heads[name], rates[name]) = (nil, nil)
                continue
            }
            let count = (description["heads"]?.members() ?? []).reduce(0) { $0 &+ ($1.value.unsigned ?? 0) }
            var rate = 0.0
            if let before = heads[name], count > before.count {
                rate = Double(count - before.count) / ((now - before.at) / .seconds(1))
            }
            heads[name] = (now, count)
            rates[name] = ClusterActivity.Topic(
                name: name, rate: rate, messages: description["messages"]?.unsigned ?? 0,
                bytes: description["bytes"]?.unsigned ?? 0, subscribers: description["subscribers"]?.unsigned ?? 0)
        }
        if advances { lastName = answered["more"]?.bool == true ? names.last : nil }
        return rates.values.sorted { ($1.rate, $1.subscribers, $0.name) < ($0.rate, $0.subscribers, $1.name) }
    }

    /// Calls `ask` for each value, a few at a time. The results are in the order of the values.
    private func inParallel<Value: Sendable, Answer: Sendable>(
        _ values: [Value], _ ask: @escaping @Sendable (Value) async -> Answer
    ) async -> [Answer] {
        await withTaskGroup(of: (Int, Answer).self) { group in
            var answers = [Answer?](repeating: nil, count: values.count)
            for (index, value) in values.enumerated() {
                if index >= Self.parallelRequests, let (index, answer) = await group.next() { answers[index] = answer }
                group.addTask { (index, await ask(value)) }
            }
            for await (index, answer) in group { answers[index] = answer }
            return answers.map { $0! }
        }
    }
}

/// The metrics and connections of one member.
private struct NodeAnswer: Sendable {
    private(set) var at = ContinuousClock.now
    private(set) var metrics: NodeMetrics?
    private(set) var connections: [ClusterActivity.Connection] = []
    private(set) var refusal: String?

    /// - Parameter isFirst: whether `member` is the node that supplied the member list. If it is, and the user gave
    ///   only one address, the requests go to that address. Otherwise they go to the address that `member` advertises.
    init(_ member: JSONView, _ client: ClientOptions, isFirst: Bool) async {
        let state = member["state"]?.string
        let isSingle = (try? client.addresses().count) == 1
        guard state == "alive" || state == "suspect",
            let address = isFirst && isSingle ? try? client.addresses()[0] : try? client.address(of: member)
        else { return }
        let rest = RESTClient(addresses: [address], token: client.bearer)
        let limit: Duration = .seconds(5)
        do {
            metrics = NodeMetrics(try await answer(within: limit) { try await rest.bytes("/metrics") })
        } catch CommandFailure.refused(let code, _) {
            refusal = "metrics and connections are not shown: \(code)"
        } catch {}
        at = .now
        guard metrics != nil else { return }
        do {
            let reported = try await answer(within: limit) {
                try await rest.call(.GET, "/api/v1/connections?limit=1000")
            }
            let name = member["name"]?.string ?? "?"
            connections = (reported["connections"]?.elements() ?? []).map { each in
                ClusterActivity.Connection(
                    node: name, id: each["id"]?.string ?? "", user: each["user"]?.string ?? "",
                    address: each["address"]?.string ?? "", dialect: each["protocol"]?.string ?? "",
                    subscriptions: each["subscriptions"]?.unsigned ?? 0,
                    queuedBytes: each["queuedBytes"]?.unsigned ?? 0,
                    isBehind: each["behind"]?.bool == true)
            }
        } catch CommandFailure.refused(let code, _) {
            refusal = "connections are not shown: \(code)"
        } catch {}
    }
}
