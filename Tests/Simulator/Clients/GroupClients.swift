import JSON
import Model

/// The clients of one queue group: members on every node, which sometimes forget to acknowledge, and publishers that
/// wait for `replicated`.
package final class GroupClients {
    private unowned let world: World
    let topic: TopicName
    private var random: RandomSource
    private var members: [GroupMemberClient] = []
    private var publishers: [GroupPublisherClient] = []
    /// The probability that a member does not acknowledge a message.
    package var forgetfulness = 0.0
    /// Messages that members never acknowledge.
    package var longJobs: Set<String> = []
    /// How many times each message was delivered to a member.
    package private(set) var deliveries: [String: Int] = [:]
    /// For each message, the time at which a group member was told that its acknowledgement was accepted.
    private var acknowledgedAt: [String: MonotonicTime] = [:]
    /// Messages that were delivered again more than ``settlingTime`` after they were acknowledged.
    package private(set) var redelivered: [String] = []
    /// The time that a node may need to record and replicate an acknowledgement.
    private static let settlingTime: Duration = .seconds(2)
    /// The messages that were acknowledged to publishers as replicated.
    package private(set) var replicated: Set<String> = []
    private var count = 0

    package init(of topic: TopicName, in world: World) {
        self.world = world
        self.topic = topic
        random = world.random.split()
    }

    /// Connects a new member to a running node.
    package func join(on node: Int, ackTimeout: Duration = .seconds(2)) {
        guard let front = world.nodes[node].process?.front else { return }
        let member = GroupMemberClient(group: self, topic: topic, ackTimeout: ackTimeout)
        members.append(member)
        member.connection = front.accept(member)
    }

    /// Disconnects a random member. Its unacknowledged messages must be delivered again.
    package func leave() {
        guard let index = members.indices.randomElement(using: &random) else { return }
        members.remove(at: index).connection?.close()
    }

    /// Publishes this many messages on a running node, with `ack: replicated`.
    package func publish(_ number: Int, on node: Int) {
        guard let front = world.nodes[node].process?.front else { return }
        let publisher = GroupPublisherClient(group: self)
        publishers.append(publisher)
        publisher.connection = front.accept(publisher)
        for _ in 0..<number {
            count += 1
            publisher.connection?.send(
                #"{"id":"m\#(count)","method":"publish","attributes":{"topicName":"\#(topic)","message":"m\#(count)","ack":"replicated"}}"#
            )
        }
    }

    /// Publishes a message on a running node, with its name as message id and `ack: replicated`. It may be a duplicate.
    package func publish(_ name: String, on node: Int) {
        guard let front = world.nodes[node].process?.front else { return }
        let publisher = GroupPublisherClient(group: self)
        publishers.append(publisher)
        publisher.connection = front.accept(publisher)
        publisher.connection?.send(
            #"{"id":"\#(name)","method":"publish","attributes":{"topicName":"\#(topic)","message":"\#(name)","#
                + #""messageId":"\#(name)","ack":"replicated"}}"#)
    }

    /// Whether every replicated message was delivered.
    package var isAllDelivered: Bool { replicated.allSatisfy { deliveries[$0] != nil } }

    package var missing: [String] {
        replicated.filter { deliveries[$0] == nil }.sorted().map { "\($0) was replicated but never delivered" }
    }

    /// How many messages members have acknowledged.
    package var acknowledgedCount: Int { acknowledgedAt.count }

    /// The dead letters on all running nodes. Tests expect none.
    package var deadLetters: [String] {
        guard let name = topic.deadLetters else { return [] }
        return world.nodes.compactMap(\.process).flatMap { process in
            process.history(of: name).map { "node \(process.node.index) has the dead letter \($0.payload)" }
        }
    }

    fileprivate func received(_ message: String) -> Bool {
        deliveries[message, default: 0] += 1
        if let time = acknowledgedAt[message], world.now - time > Self.settlingTime {
            redelivered.append("\(message) was delivered again \(world.now - time) after it was acknowledged")
        }
        return !longJobs.contains(message) && !random.chance(forgetfulness)
    }

    fileprivate func acknowledged(_ message: String) {
        if acknowledgedAt[message] == nil { acknowledgedAt[message] = world.now }
    }

    fileprivate func publishReplicated(_ message: String) { replicated.insert(message) }
}

private final class GroupMemberClient: VirtualPeer {
    private unowned let group: GroupClients
    private let topic: TopicName
    private let ackTimeout: Duration
    var connection: VirtualConnection? {
        didSet {
            connection?.send(
                #"{"id":"s","method":"subscribe","attributes":{"topicName":"\#(topic)","group":"g","ack":true,"#
                    + #""ackTimeout":\#(ackTimeout.milliseconds)}}"#)
        }
    }

    init(group: GroupClients, topic: TopicName, ackTimeout: Duration) {
        self.group = group
        self.topic = topic
        self.ackTimeout = ackTimeout
    }

    func received(_ text: [UInt8], on connection: VirtualConnection) {
        guard let frame = try? JSONView(parsing: text) else { return }
        if frame["type"]?.string == "response", frame["ok"]?.bool == true, let id = frame["id"]?.string, id != "s" {
            return group.acknowledged(id)
        }
        guard frame["type"]?.string == "event", let message = frame["data"]?.string,
            let number = frame["ackId"]?.string, group.received(message)
        else { return }
        connection.send(#"{"id":"\#(message)","method":"ack","attributes":{"ackId":"\#(number)"}}"#)
    }

    func disconnected(from connection: VirtualConnection) {}
}

private final class GroupPublisherClient: VirtualPeer {
    private unowned let group: GroupClients
    var connection: VirtualConnection?

    init(group: GroupClients) {
        self.group = group
    }

    func received(_ text: [UInt8], on connection: VirtualConnection) {
        guard let frame = try? JSONView(parsing: text), frame["type"]?.string == "response", frame["ok"]?.bool == true,
            let id = frame["id"]?.string
        else { return }
        group.publishReplicated(id)
    }

    func disconnected(from connection: VirtualConnection) {}
}
