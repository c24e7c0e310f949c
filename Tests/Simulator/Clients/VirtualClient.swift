import JSON
import Model

/// A client of the native protocol. It follows topics with cursors, moves to another node when its node stops, and
/// checks that it receives every message exactly once.
package final class VirtualClient: VirtualPeer {
    package let name: String
    private unowned let world: World
    private var random: RandomSource
    /// The followed topics.
    private var followed: [TopicName: FollowedTopic] = [:]
    /// A wildcard filter. The client follows every matching topic from its first message.
    private var wildcard: String?
    private var connection: VirtualConnection?
    private var isWanted = true
    /// The node that the client is connected to.
    package private(set) var node: Int?
    /// The number of connections so far.
    package private(set) var connectionCount = 0
    /// The time that the client needs for each received text.
    package var slowness: Duration = .zero
    /// The errors that the client has detected.
    package private(set) var violations: [String] = []
    /// Whether the client sends its cursors with all entries, as older clients do. Otherwise, one entry replaces the
    /// entries for several past processes of a node.
    package var keepsEveryEntry = false
    /// Whether a reported gap is an error.
    package var forbidsGaps = true
    private var publishing: PendingPublishes

    package init(_ name: String, in world: World) {
        self.name = name
        self.world = world
        random = world.random.split()
        publishing = PendingPublishes(client: name)
    }

    /// Connects to a node, or to a random running one. Tries again if no node is running.
    package func connect(to wanted: Int? = nil) {
        guard connection == nil, isWanted else { return }
        let running = world.nodes.filter(\.isRunning).map(\.index)
        guard let target = wanted ?? running.randomElement(using: &random), let process = world.nodes[target].process,
            let front = process.front
        else {
            return world.after(.milliseconds(100)) { [weak self] in self?.connect() }
        }
        connectionCount += 1
        node = target
        world.logEvent("client connects", node: target, UInt64(connectionCount))
        let connection = front.accept(self)
        connection.slowness = slowness
        self.connection = connection
        if wildcard != nil { subscribeWildcard() } else { for topic in followed.keys.sorted() { subscribe(topic) } }
        for text in publishing.unanswered(on: connectionCount) { connection.send(text) }
    }

    /// Disconnects for good.
    package func leave() {
        isWanted = false
        connection?.close()
        connection = nil
    }

    /// Disconnects and connects to a random node.
    package func move() {
        connection?.close()
        connection = nil
        connect()
    }

    /// Subscribes to a topic, from its first message or from now on.
    package func follow(_ topic: TopicName, fromBeginning: Bool = true) {
        followed[topic] = FollowedTopic(fromBeginning: fromBeginning)
        if connection != nil { subscribe(topic) }
    }

    /// Subscribes to all topics that match a filter, including future ones, from their first messages.
    package func followAll(_ filter: String) {
        wildcard = filter
        if connection != nil { subscribeWildcard() }
    }

    /// Publishes a message with an id. Sends it again after each new connection until it is acknowledged.
    package func publish(_ topic: TopicName, level: String = "stored") {
        let text = publishing.publish(topic, level: level, on: connectionCount)
        connection?.send(text)
    }

    /// What the client has received from a topic.
    package func state(of topic: TopicName) -> FollowedTopic? { followed[topic] }

    /// Whether the client has received a message.
    package func got(_ payload: String, of topic: TopicName) -> Bool {
        followed[topic]?.payloads.contains(payload) ?? false
    }

    /// How many messages the client has published.
    package var publishedCount: Int { publishing.lastNumber }

    /// How many of the client's messages are not acknowledged.
    package var unansweredCount: Int { publishing.count }

    /// The client's messages that were acknowledged without a reconnect in between, grouped by the connection that sent
    /// them.
    package var acknowledgedAtOnce: [Int: [String]] { publishing.acknowledgedAtOnce }

    func received(_ text: [UInt8], on connection: VirtualConnection) {
        guard connection === self.connection else { return }
        let view: JSONView
        do { view = try JSONView(parsing: text) } catch { return violate("a text is no JSON: \(error)") }
        let fields = Dictionary(view.members().map { ($0.key, $0.value) }) { first, _ in first }
        switch fields["type"]?.string {
        case "session", "pong": break
        case "response": answered(fields)
        case "event", "gap", "cursor": receivedUpdate(fields)
        case let type: violate("a text of type \(type ?? "none")")
        }
    }

    func disconnected(from connection: VirtualConnection) {
        guard connection === self.connection else { return }
        self.connection = nil
        node = nil
        world.after(.milliseconds(Int64.random(in: 1...500, using: &random))) { [weak self] in self?.connect() }
    }

    private func subscribe(_ topic: TopicName) {
        guard let state = followed[topic] else { return }
        connection?.send(
            #"{"id":"subscribe/\#(topic)","method":"subscribe","attributes":"#
                + #"{"topicName":"\#(topic)","since":\#(state.since(isReduced: !keepsEveryEntry))}}"#
        )
    }

    private func subscribeWildcard() {
        guard let wildcard else { return }
        let cursors = followed.sorted { $0.key < $1.key }.map { topic, state in
            #""\#(topic)":\#(state.since(isReduced: !keepsEveryEntry))"#
        }
        let since = cursors.isEmpty ? #""beginning""# : "{" + cursors.joined(separator: ",") + "}"
        connection?.send(
            #"{"id":"wildcard","method":"subscribe","attributes":{"topicName":"\#(wildcard)","since":\#(since)}}"#)
    }

    private func beganWildcard(_ data: JSONView) {
        for (key, value) in data.members() where key == "cursor" {
            for (text, cursor) in value.members() {
                guard let topic = Self.topic(text) else { return violate("a cursor of no topic") }
                followed[topic, default: FollowedTopic(fromBeginning: true)].began(at: Self.cursor(cursor), missed: 0)
            }
        }
    }

    private func answered(_ fields: [String: JSONView]) {
        guard let id = fields["id"]?.string else { return violate("a response without an id") }
        let isOK = fields["ok"]?.bool == true
        if id == "wildcard" {
            guard isOK, let data = fields["data"] else {
                // Try again, because this node may not have reached the client's cursor yet. If messages never arrive,
                // the final check reports them.
                return world.after(.milliseconds(100)) { [weak self] in self?.subscribeWildcard() }
            }
            return beganWildcard(data)
        }
        guard id.hasPrefix("subscribe/") else {
            guard let outcome = publishing.answered(id, isOK: isOK) else { return }
            guard isOK else { return again(id) }
            if outcome.level != "accepted", let node {
                world.acknowledgements.add(
                    AcknowledgementLog.Acknowledgement(
                        topic: outcome.topic, payload: outcome.payload, node: node,
                        isReplicated: outcome.level == "replicated"))
            }
            return
        }
        guard let name = Self.topic(String(id.dropFirst(10))) else { return violate("an answer to no subscription") }
        guard isOK, let data = fields["data"] else {
            // The node may not know the topic yet.
            return world.after(.milliseconds(100)) { [weak self] in self?.subscribe(name) }
        }
        let members = Dictionary(data.members().map { ($0.key, $0.value) }) { first, _ in first }
        let missed = members["missed"]?.unsigned ?? 0
        if missed > 0, forbidsGaps { violate("\(name) missed \(missed) messages") }
        followed[name]?.began(at: members["cursor"].map(Self.cursor) ?? Cursor(), missed: missed)
    }

    /// Sends a refused message again after a short time.
    private func again(_ id: String) {
        world.after(.milliseconds(200)) { [weak self] in
            guard let self, let connection, let text = publishing.text(of: id, on: connectionCount) else { return }
            connection.send(text)
        }
    }

    private func receivedUpdate(_ fields: [String: JSONView]) {
        guard let text = fields["topic"]?.string, let topic = Self.topic(text) else {
            return violate("news of no topic")
        }
        if followed[topic] == nil {
            guard wildcard != nil else { return violate("news of a topic that it does not follow") }
            followed[topic] = FollowedTopic(fromBeginning: true)
            followed[topic]!.began(at: Cursor(), missed: 0)
        }
        let place = fields["partition"]?.string.flatMap { Partition($0) }
        let problem: String?
        switch fields["type"]?.string {
        case "event":
            guard let place, let offset = fields["offset"]?.unsigned, let data = fields["data"]?.string else {
                return violate("an event without a place")
            }
            problem = followed[topic]!.received(data, at: place, offset, session: connectionCount)
        case "gap":
            guard let place, let from = fields["from"]?.unsigned, let to = fields["to"]?.unsigned else {
                return violate("a gap without a place")
            }
            if forbidsGaps { violate("\(topic) has a gap: \(place) \(from)-\(to) \(fields["reason"]?.string ?? "")") }
            problem = followed[topic]!.lost(place, from: from, to: to)
        default:
            followed[topic]!.passed(fields["cursor"].map(Self.cursor) ?? Cursor())
            problem = nil
        }
        if let problem { violate("\(topic): \(problem)") }
    }

    private func violate(_ text: String) {
        world.logEvent("violation", node: node ?? -1)
        violations.append(
            "\(name) on node \(node ?? -1), connection \(connectionCount), "
                + "at \(world.now.nanoseconds / 1_000) us: \(text)"
        )
    }

    private static func topic(_ text: String) -> TopicName? {
        do { return try TopicName(text) } catch { return nil }
    }

    private static func cursor(_ view: JSONView) -> Cursor {
        var cursor = Cursor()
        for (key, value) in view.members() {
            if let partition = Partition(key), let offset = value.unsigned { cursor.advance(partition, to: offset) }
        }
        return cursor
    }
}
