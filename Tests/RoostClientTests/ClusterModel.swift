import Foundation
import JSON
import struct Model.RandomSource
import RoostClient

/// A model of a cluster as clients of `/live` see it, like `Tests/Clients/model.py`. Nodes receive messages with a
/// delay, connections delay frames, and subscribes are answered in any order.
///
/// It behaves like `Sources/Broker/Shard`: a node sends a topic once per connection, from one position, even if several
/// subscriptions match it. A subscribe with `since` moves that position.
final class ClusterModel {
    /// A message, with its position.
    struct Message {
        let topic: String
        let partition: String
        let offset: Int
        let number: Int
        let colour: String
        let event: String
        let messageID: String?
        /// The message's number in the order of all messages. Also used as its time in milliseconds.
        let time: Int

        /// Whether the message matches the filters of a subscription.
        func passes(_ filters: [String: String]) -> Bool {
            filters.allSatisfy { $0.value == ($0.key == "EventType" ? event : colour) }
        }

        var frame: JSONValue {
            let clock = String(format: "%02d:%02d.%03d", time / 60_000, time / 1_000 % 60, time % 1_000)
            return .object([
                ("type", "event"), ("topic", .text(topic)), ("event", .text(event)), ("source", "s"), ("user", ""),
                ("partition", .text(partition)), ("offset", JSONValue(offset)),
                ("messageId", messageID.map(JSONValue.text)),
                ("timestamp", .text("2026-01-01T00:\(clock)Z")),
                ("data", ["number": JSONValue(number), "colour": .text(colour)]),
            ])
        }
    }

    /// The messages that one node has published to a topic.
    struct Log {
        let partition: String
        var messages: [Message] = []
    }

    var random: RandomSource
    let topics: [String]
    private(set) var logs: [String: [Log]] = [:]
    private(set) var nodes: [NodeModel] = []
    /// The share of subscribes that are refused temporarily.
    var refusalRate = 0.05
    /// How many times each topic was created.
    private var generations: [String: Int] = [:]
    private var time = 0

    init(_ random: RandomSource, topics: [String], size: Int) {
        self.random = random
        self.topics = topics
        nodes = (0..<size).map { NodeModel(of: self, $0) }
        for topic in topics { create(topic) }
    }

    private func create(_ topic: String) {
        generations[topic, default: 0] += 1
        logs[topic] = []
    }

    /// Deletes a topic and creates another one with the same name. Subscriptions by name end, and wildcards receive the
    /// new topic.
    func destroy(_ topic: String) {
        create(topic)
        for connection in nodes.flatMap(\.connections) { connection.topicDeleted(topic) }
    }

    func messages(in topic: String) -> [Message] { logs[topic]!.flatMap(\.messages) }

    /// The newest offset that all nodes have in each partition.
    var replicatedOffsets: [String: Int] {
        var offsets = nodes[0].known
        for partition in offsets.keys { offsets[partition] = nodes.map { $0.known[partition] ?? 0 }.min() }
        return offsets
    }

    fileprivate func append(_ draft: Draft, at node: NodeModel) -> Message {
        time += 1
        let partition = "\(node.name).\(draft.topic).\(generations[draft.topic]!)"
        if !logs[draft.topic]!.contains(where: { $0.partition == partition }) {
            logs[draft.topic]!.append(Log(partition: partition))
        }
        let index = logs[draft.topic]!.firstIndex { $0.partition == partition }!
        let message = Message(
            topic: draft.topic, partition: partition, offset: logs[draft.topic]![index].messages.count + 1,
            number: draft.number, colour: draft.colour, event: draft.event, messageID: draft.messageID, time: time)
        logs[draft.topic]![index].messages.append(message)
        return message
    }

    /// A message before it is published.
    struct Draft {
        let topic: String
        let number: Int
        let colour: String
        let event: String
        var messageID: String?
    }
}

final class NodeModel {
    private unowned let cluster: ClusterModel
    let name: String
    let url: String
    var isUp = true
    fileprivate(set) var connections: [ConnectionModel] = []
    /// How many messages of each partition this node has.
    private(set) var known: [String: Int] = [:]
    /// The positions of messages, by the publisher's id.
    fileprivate var messagesByID: [String: ClusterModel.Message] = [:]
    private var connectionCount = 0

    init(of cluster: ClusterModel, _ index: Int) {
        self.cluster = cluster
        name = "node-\(index)"
        url = "ws://10.0.0.\(index + 1):6336/live"
    }

    func accept() -> ConnectionModel {
        connectionCount += 1
        let connection = ConnectionModel(at: self, of: cluster, session: "\(name)-\(connectionCount)")
        connections.append(connection)
        return connection
    }

    @discardableResult
    func append(_ draft: ClusterModel.Draft) -> ClusterModel.Message {
        let message = cluster.append(draft, at: self)
        if let id = draft.messageID { messagesByID[id] = message }
        known[message.partition] = message.offset
        return message
    }

    /// Receives a few messages from other nodes, or all.
    func replicate(everything: Bool = false) {
        for log in cluster.topics.flatMap({ cluster.logs[$0]! }) {
            let here = known[log.partition] ?? 0
            let count = log.messages.count
            let end = everything ? count : min(count, here + Int.random(in: 1...3, using: &cluster.random))
            for message in log.messages[here..<end] {
                if let id = message.messageID, messagesByID[id] == nil { messagesByID[id] = message }
            }
            known[log.partition] = end
        }
    }

    /// Returns the newest offsets of a topic on this node.
    func heads(of topic: String) -> [String: Int] {
        var heads: [String: Int] = [:]
        for log in cluster.logs[topic]! { heads[log.partition] = known[log.partition].flatMap { $0 > 0 ? $0 : nil } }
        return heads
    }

    func kill() {
        isUp = false
        for connection in connections { connection.end(1006, "") }
    }
}

/// A connection in the model. `toNode` and `toClient` are frames in transit.
final class ConnectionModel {
    private struct Task {
        let filter: String
        let attributes: JSONValue
        let request: JSONValue
    }

    /// The size limit of a frame in bytes.
    private static let frameLimit = 2_000

    private let node: NodeModel
    private let cluster: ClusterModel
    var toNode: [[UInt8]] = []
    var toClient: [JSONValue] = []
    private(set) var ended: (code: Int, reason: String)?
    /// The filters of the subscriptions, by topic or wildcard.
    private var subscriptions: [String: [String: String]] = [:]
    /// The last offset that was sent, by topic and partition.
    private var cursors: [String: [String: Int]] = [:]
    /// Topics with messages that were skipped and not reported yet.
    private var skipped: Set<String> = []
    private var tasks: [Task] = []

    fileprivate init(at node: NodeModel, of cluster: ClusterModel, session: String) {
        self.node = node
        self.cluster = cluster
        send(["type": "session", "data": ["user": "", "sessionId": .text(session), "node": .text(node.name)]])
    }

    var hasTasks: Bool { !tasks.isEmpty }
    var isQuiet: Bool { toNode.isEmpty && toClient.isEmpty && tasks.isEmpty }

    private func send(_ frame: JSONValue) { if ended == nil { toClient.append(frame) } }

    /// Closes the connection. Earlier frames still arrive, unless the node has failed.
    func end(_ code: Int, _ reason: String) {
        guard ended == nil else { return }
        ended = (code, reason)
        if code == 1006 { toClient.removeSubrange(Int.random(in: 0...toClient.count, using: &cluster.random)...) }
        node.connections.removeAll { $0 === self }
    }

    fileprivate func topicDeleted(_ topic: String) {
        cursors[topic] = nil
        skipped.remove(topic)
        guard subscriptions.removeValue(forKey: topic) != nil else { return }
        send(["type": "unsubscribed", "topic": .text(topic), "error": "gone", "code": "TOPIC_NOT_FOUND"])
    }

    private func answer(_ request: JSONValue, _ data: JSONValue) {
        send(["type": "response", "id": request["id"] ?? nil, "ok": true, "data": data])
    }

    private func refuse(_ request: JSONValue, _ code: String) {
        send(["type": "response", "id": request["id"] ?? nil, "ok": false, "error": .text(code), "code": .text(code)])
    }

    /// Processes one frame on the node.
    func receive() throws {
        let text = toNode.removeFirst()
        guard ended == nil else { return }
        guard text.count <= Self.frameLimit else { return end(1009, "") }
        let request = try JSONValue(bytes: text)
        let attributes = request["attributes"] ?? [:]
        let topic = attributes["topicName"]?.string ?? ""
        switch request["method"]?.string {
        case "ping": send(["type": "pong"])
        case "auth": answer(request, ["user": "ann"])
        case "subscribe": tasks.append(Task(filter: topic, attributes: attributes, request: request))
        case "unsubscribe":
            for task in tasks where task.filter == topic { refuse(task.request, "INVALID_MESSAGE") }
            tasks.removeAll { $0.filter == topic }
            subscriptions[topic] = nil
            cursors = cursors.filter { !selectors(of: $0.key).isEmpty }
            skipped.formIntersection(cursors.keys)
            answer(request, ["topic": .text(topic)])
        case "publish":
            let (id, message) = (attributes["messageId"]?.string, attributes["message"])
            let draft = ClusterModel.Draft(
                topic: topic, number: message?["number"]?.integer ?? 0, colour: message?["colour"]?.string ?? "",
                event: attributes["event"]?.string ?? "", messageID: id)
            let stored = id.flatMap { node.messagesByID[$0] } ?? node.append(draft)
            answer(request, ["partition": .text(stored.partition), "offset": JSONValue(stored.offset)])
        default: refuse(request, "PERMISSION_DENIED")
        }
    }

    /// Answers a random subscribe.
    func answerSubscribe() {
        let task = tasks.remove(at: Int.random(in: 0..<tasks.count, using: &cluster.random))
        guard Double.random(in: 0..<1, using: &cluster.random) >= cluster.refusalRate else {
            return refuse(task.request, "RATE_LIMIT_EXCEEDED")
        }
        var filters: [String: String] = [:]
        for (key, value) in task.attributes["filters"]?.view.members() ?? [] { filters[key] = value.string }
        subscriptions[task.filter] = filters
        let isWildcard = task.filter.contains { $0 == "+" || $0 == "#" }
        var startCursors: [(String, JSONValue?)] = []
        for topic in cluster.topics where topicMatches(task.filter, topic) {
            if let since = task.attributes["since"] {
                cursors[topic] = start(of: topic, since: since, isWildcard: isWildcard)
                skipped.remove(topic)
            } else if cursors[topic] == nil {
                cursors[topic] = node.heads(of: topic)
            }
            startCursors.append((topic, Self.json(cursors[topic]!)))
        }
        let cursor = isWildcard ? JSONValue.object(startCursors) : startCursors[0].1!
        answer(task.request, ["topic": .text(task.filter), "cursor": cursor, "recovered": true, "missed": 0])
    }

    /// Returns the position from which a topic is sent.
    private func start(of topic: String, since: JSONValue, isWildcard: Bool) -> [String: Int] {
        if since.string == "beginning" { return [:] }
        // The only time in these tests is in the far future.
        if since["time"]?.string != nil { return node.heads(of: topic) }
        if let count = since["last"]?.integer {
            let here = cluster.messages(in: topic).filter { $0.offset <= node.known[$0.partition] ?? 0 }
            var offsets = node.heads(of: topic)
            for message in here.sorted(by: { $0.time < $1.time }).suffix(count).reversed() {
                offsets[message.partition] = message.offset - 1
            }
            return offsets
        }
        var offsets: [String: Int] = [:]
        let cursor = isWildcard ? since[topic] : since
        for (partition, offset) in cursor?.view.members() ?? [] { offsets[partition] = offset.integer.map(Int.init) }
        return offsets
    }

    /// Returns the filters of all subscriptions that match a topic.
    private func selectors(of topic: String) -> [[String: String]] {
        subscriptions.filter { topicMatches($0.key, topic) }.map(\.value)
    }

    /// Sends a few of the next messages in each partition.
    func deliver(_ count: Int) {
        for topic in cluster.topics {
            let selectors = selectors(of: topic)
            guard !selectors.isEmpty else { continue }
            for log in cluster.logs[topic]! {
                let known = node.known[log.partition] ?? 0
                var sent = 0
                while sent < count, let next = Optional(cursors[topic]?[log.partition] ?? 0), next < known {
                    let message = log.messages[next]
                    if selectors.contains(where: message.passes) {
                        sendCursorIfSkipped(topic)
                        send(message.frame)
                        sent += 1
                    } else {
                        skipped.insert(topic)
                    }
                    cursors[topic, default: [:]][log.partition] = message.offset
                }
            }
        }
    }

    /// Reports skipped messages before the next event, or after a while.
    func sendCursorIfSkipped(_ topic: String) {
        guard skipped.remove(topic) != nil else { return }
        send(["type": "cursor", "topic": .text(topic), "cursor": Self.json(cursors[topic] ?? [:])])
    }

    private static func json(_ offsets: [String: Int]) -> JSONValue {
        .object(offsets.sorted { $0.key < $1.key }.map { ($0.key, JSONValue($0.value)) })
    }
}

extension JSONValue {
    init(_ number: Int) { self.init(integerLiteral: Int64(number)) }
}
