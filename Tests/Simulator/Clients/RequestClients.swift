import JSON
import Model

/// Responders that answer at once, and requesters that record the result and duration of each request.
package final class RequestClients {
    private unowned let world: World
    let topic: TopicName
    private var responders: [Responder] = []
    private var requesters: [Requester] = []
    private var askedAt: [String: MonotonicTime] = [:]
    /// The result of each finished request, "answered" or an error code, and its duration.
    package private(set) var outcomes: [String: (result: String, time: Duration)] = [:]

    package init(of topic: TopicName, in world: World) {
        self.world = world
        self.topic = topic
    }

    /// Connects a responder to a running node. Calls `subscribed` when the node confirms the subscription.
    package func join(on node: Int, subscribed: @escaping () -> Void = {}) {
        guard let front = world.nodes[node].process?.front else { return }
        let responder = Responder(topic: topic, subscribed: subscribed)
        responders.append(responder)
        responder.connection = front.accept(responder)
    }

    /// Sends this many requests on a running node, with a timeout of 60 seconds. Returns their ids.
    @discardableResult
    package func ask(_ number: Int, on node: Int) -> [String] {
        guard let front = world.nodes[node].process?.front else { return [] }
        let requester = Requester(clients: self)
        requesters.append(requester)
        requester.connection = front.accept(requester)
        return (0..<number).map { _ in
            let name = "q\(askedAt.count + 1)"
            askedAt[name] = world.now
            requester.connection?.send(
                #"{"id":"\#(name)","method":"request","attributes":{"topicName":"\#(topic)","message":1,"timeout":60000}}"#
            )
            return name
        }
    }

    fileprivate func ended(_ name: String, _ result: String) {
        guard let time = askedAt[name] else { return }
        outcomes[name] = (result, world.now - time)
    }
}

private final class Responder: VirtualPeer {
    private let topic: TopicName
    private let subscribed: () -> Void
    var connection: VirtualConnection? {
        didSet {
            connection?.send(#"{"id":"s","method":"subscribe","attributes":{"topicName":"\#(topic)","respond":true}}"#)
        }
    }

    init(topic: TopicName, subscribed: @escaping () -> Void) {
        self.topic = topic
        self.subscribed = subscribed
    }

    func received(_ text: [UInt8], on connection: VirtualConnection) {
        guard let frame = try? JSONView(parsing: text) else { return }
        if frame["id"]?.string == "s", frame["ok"]?.bool == true { subscribed() }
        guard let number = frame["replyTo"]?.string else { return }
        connection.send(#"{"method":"reply","attributes":{"replyTo":"\#(number)","message":1}}"#)
    }

    func disconnected(from connection: VirtualConnection) {}
}

private final class Requester: VirtualPeer {
    private unowned let clients: RequestClients
    var connection: VirtualConnection?

    init(clients: RequestClients) {
        self.clients = clients
    }

    func received(_ text: [UInt8], on connection: VirtualConnection) {
        guard let frame = try? JSONView(parsing: text), frame["type"]?.string == "response",
            let id = frame["id"]?.string
        else { return }
        clients.ended(
            id, frame["ok"]?.bool == true ? "answered" : frame["code"]?.string ?? frame["error"]?["code"]?.string ?? "?"
        )
    }

    func disconnected(from connection: VirtualConnection) {}
}
