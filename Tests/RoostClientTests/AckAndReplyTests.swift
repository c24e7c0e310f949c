import RoostClient
import Testing

@Suite("An ack or a reply")
struct AckAndReplyTests {
    /// A machine that is a group member or a responder, with a node that accepts every subscription.
    private struct Client {
        private var machine: Machine
        private var now = Duration.zero
        private let isResponder: Bool
        /// The connection on which the latest work arrived.
        private(set) var connection = -1
        private(set) var answersSent = 0
        private(set) var errors: [CallID: RoostError.Code] = [:]

        private var method: String { isResponder ? "reply" : "ack" }

        init(isResponder: Bool) throws {
            self.isResponder = isResponder
            machine = Machine(nodes: [try NodeURL("ws://h:1")], settings: .init()) { 0 }
            var options = SubscriptionOptions(respond: isResponder)
            if !isResponder { (options.group, options.acknowledges) = ("g", true) }
            try step(.subscribe(CallID(0), SubscriberID(0), topic: "t", options))
            try connect()
        }

        /// Opens a connection, and receives one message or request on it.
        mutating func connect() throws {
            now += .seconds(1)
            try step(.opened(token: nil))
            try receive(#"{"type":"session","data":{}}"#)
            try receive(
                isResponder
                    ? #"{"type":"request","topic":"t","replyTo":"1"}"#
                    : #"{"type":"event","topic":"t","partition":"p.1","offset":1,"group":"g","ackId":"1"}"#)
        }

        mutating func disconnect() throws { try step(.closed(code: 1006, reason: "")) }

        mutating func answer(_ call: Int, on connection: Int) throws {
            try step(.ackOrReply(CallID(call), method: method, attributes: [:], connection: connection))
        }

        private mutating func receive(_ text: String) throws { try step(.received(Array(text.utf8))) }

        private mutating func step(_ input: Machine.Input) throws {
            for effect in machine.step(at: now, input) {
                switch effect {
                case .deliver(_, .event(let event)): connection = event.connection
                case .respond(_, _, let number): connection = number
                case .completeCall(let call, .failure(let error)): errors[call] = error.code
                case .send(let bytes):
                    let frame = try JSONValue(parsing: String(decoding: bytes, as: UTF8.self))
                    if frame["method"]?.string == method { answersSent += 1 }
                    if frame["method"]?.string == "subscribe", let id = frame["id"]?.string {
                        try receive(#"{"type":"response","id":"\#(id)","ok":true,"data":{}}"#)
                    }
                default: break
                }
            }
        }
    }

    @Test("is sent only on the connection that delivered the work", arguments: [false, true])
    func late(isResponder: Bool) throws {
        var client = try Client(isResponder: isResponder)
        let first = client.connection
        try client.disconnect()
        try client.answer(1, on: first)
        try client.connect()
        try client.answer(2, on: first)
        try client.answer(3, on: client.connection)
        #expect(client.errors == [CallID(1): .disconnected, CallID(2): .disconnected])
        #expect(client.answersSent == 1)
    }

    @Test("fails if it is still queued when its connection ends")
    func queued() throws {
        var client = try Client(isResponder: false)
        let count = 1_100
        for call in 1...count { try client.answer(call, on: client.connection) }
        let sent = client.answersSent
        try #require((1..<count).contains(sent))
        try client.disconnect()
        try client.connect()
        #expect(client.answersSent == sent)
        #expect(client.errors.count == count)
    }
}
