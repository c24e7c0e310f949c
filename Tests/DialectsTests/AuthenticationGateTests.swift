import Broker
import Dialects
import Testing

@Suite("An unauthenticated client")
struct AuthenticationGateTests {
    private func conversation(_ path: String) -> any Dialect {
        let bench = GraphQLBench(path: path, subprotocol: nil)
        _ = bench.open(unauthenticated: true)
        return bench.conversation
    }

    private func request(_ steps: [DialectStep]) -> Request? {
        guard steps.count == 1, case .request(let request) = steps[0] else { return nil }
        return request
    }

    @Test(
        "is refused without parsing more than the message's envelope",
        arguments: [
            ("/live", #"{"id":7,"method":"subscribe","attributes":{"topicName":7}}"#, "subscribe", "7"),
            ("/live", #"{"id":"b","method":"batch","attributes":{"messages":7}}"#, "batch", "\"b\""),
            ("/api/v1/stream", #"{"id":7,"type":"subscribe","payload":{"topics":7}}"#, "subscribe", "7"),
            ("/api/v1/stream", #"{"type":"query","payload":{"sql":7}}"#, "query", nil),
            ("/api/v1/metrics/stream", #"{"type":"batch","payload":{"queries":7}}"#, "batch", nil),
            ("/ws", #"{"type":"subscribe","data":{"events":7}}"#, "subscribe", nil),
            ("/ws", #"{"type":"query","data":{"sql":7}}"#, "query", nil),
            ("/ws", #"{"type":"batch","data":{"messages":7}}"#, "batch", nil),
        ] as [(String, String, String, String?)])
    func refused(path: String, text: String, method: String, id: String?) throws {
        let steps = conversation(path).stepsBeforeAuthentication(for: Array(text.utf8))
        let request = try #require(self.request(steps))
        guard case .refuse(.authenticationRequired) = request.command else {
            Issue.record("not refused for want of authentication: \(request.command)")
            return
        }
        #expect(request.reference.method == method && request.reference.id == id.map { Array($0.utf8) })
    }

    @Test(
        "can send the message that authenticates it",
        arguments: [
            ("/live", #"{"method":"auth","attributes":{"token":"T"}}"#),
            ("/api/v1/stream", #"{"type":"auth","payload":{"token":"T"}}"#),
            ("/ws", #"{"type":"auth","data":{"session_id":"T"}}"#),
            ("/ws", #"{"type":"query","data":{"session_id":"T","sql":"SELECT 1"}}"#),
        ])
    func read(path: String, text: String) {
        let steps = conversation(path).stepsBeforeAuthentication(for: Array(text.utf8))
        guard case .authenticate(token: "T")? = request(steps)?.command else {
            Issue.record("no token was verified: \(steps)")
            return
        }
    }

    @Test("gets an error in the protocol's own format if its message is invalid")
    func malformed() {
        let steps = conversation("/live").stepsBeforeAuthentication(for: Array("{".utf8))
        guard case .refuse(.invalidMessage)? = request(steps)?.command else {
            Issue.record("not refused: \(steps)")
            return
        }
    }

    @Test(
        "cannot get a request past the gate by adding unusual fields",
        arguments: [
            ("/live", #""method":"subscribe","attributes":{"topicName":"a"}"#),
            ("/api/v1/stream", #""type":"subscribe","payload":{"topics":["a"]}"#),
            ("/ws", #""type":"subscribe","data":{"events":["a"]}"#),
            ("/graphql/ws", #""type":"subscribe","id":"1","payload":{"query":"{ topics { name } }"}"#),
        ],
        [
            #""id":1,"id":1"#, #""type":"ping","method":"ping""#, #""\u0074ype":"ping","\u006dethod":"ping""#,
            #""a":"# + String(repeating: "[", count: 100) + String(repeating: "]", count: 100),
        ])
    func unusualFields(message: (path: String, fields: String), extra: String) {
        for text in ["{\(message.fields),\(extra)}", "{\(extra),\(message.fields)}"] {
            for case .request(let request) in conversation(message.path).stepsBeforeAuthentication(
                for: Array(text.utf8))
            {
                if case .refuse = request.command { continue }
                Issue.record("\(text) was passed on as \(request.command)")
            }
        }
    }

    @Test("is disconnected if it sends a GraphQL document, which is not parsed")
    func graphQL() {
        let text = #"{"id":"1","type":"subscribe","payload":{"query":"{"}}"#
        let steps = conversation("/graphql/ws").stepsBeforeAuthentication(for: Array(text.utf8))
        guard steps.count == 1, case .close(code: 4401, _) = steps[0] else {
            Issue.record("not closed: \(steps)")
            return
        }
    }
}
