import Broker
import Dialects
import Testing

/// The first element of each list is invalid. If the error complains about the number of elements instead, the list was
/// counted before it was parsed.
@Suite("A client's list")
struct ClientListTests {
    private func names(_ count: Int) -> String {
        (["#/wrong"] + (1..<count).map { "t\($0)" }).map { "\"\($0)\"" }.joined(separator: ",")
    }

    private func refusal(_ bench: GraphQLBench, _ text: String) -> Refusal? {
        _ = bench.send(text)
        guard case .refuse(let refusal)? = bench.requests.first?.request.command else { return nil }
        return refusal
    }

    @Test("is counted before it is parsed: topics in a subscription to /api/v1/stream")
    func streamTopics() {
        let bench = GraphQLBench(path: "/api/v1/stream", subprotocol: nil)
        _ = bench.open()
        #expect(
            refusal(bench, #"{"type":"subscribe","payload":{"topics":[\#(names(40_000))]}}"#)
                == .invalidMessage("\"topics\" names 40000 topics; it may name at most 100"))
    }

    @Test("is counted before it is parsed: event types at /ws")
    func eventTypes() {
        let bench = GraphQLBench(path: "/ws", subprotocol: nil)
        _ = bench.open()
        let events = "7," + names(40_000)
        for type in ["subscribe", "unsubscribe"] {
            #expect(refusal(bench, #"{"type":"\#(type)","data":{"events":[\#(events)]}}"#) == .subscriptionLimit(100))
        }
    }

    @Test("is counted before it is parsed: topics at /live", arguments: ["subscribe", "unsubscribe"])
    func liveTopics(method: String) {
        let words = "names 10001 topics; it may name at most 10000"
        let list = names(10_001)
        for given in ["[\(list)]", "\"\(list.filter { $0 != "\"" })\""] {
            let told = LiveBench().refusal(#"{"method":"\#(method)","attributes":{"topicName":\#(given)}}"#)
            #expect(told?.contains(words) == true)
        }
    }

    @Test("keeps the first occurrence of each topic, in order")
    func once() {
        let bench = GraphQLBench(path: "/api/v1/stream", subprotocol: nil)
        _ = bench.open()
        _ = bench.send(#"{"type":"subscribe","payload":{"topic":"b","topics":["a","b","c","a"]}}"#)
        guard case .subscribe(let subscribe)? = bench.requests.first?.request.command else {
            Issue.record("nothing was subscribed to")
            return
        }
        #expect(subscribe.filters.map(\.text) == ["b", "a", "c"])
    }

    @Test("has a limit on the total size of its questions at /ws")
    func questions() {
        let bench = GraphQLBench(path: "/ws", subprotocol: nil)
        _ = bench.open()
        let query = #"{"type":"query","data":{"question":"\#(String(repeating: "a", count: 30_000))"}}"#
        let messages = repeatElement(query, count: 16).joined(separator: ",")
        let started = bench.send(#"{"type":"batch","data":{"messages":[\#(messages)]}}"#)
        #expect(started.count == 2 && bench.requests.count == 16)
    }
}
