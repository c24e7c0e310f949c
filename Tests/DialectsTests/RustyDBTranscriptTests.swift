import Broker
import Dialects
import Model
import Testing

@Suite("The RustyDB protocol")
struct RustyDBTranscriptTests {
    private let now = #""timestamp":"2026-01-31T12:00:00.250Z""#
    private let place =
        #""id":"AAAAAAAAAAEAAAAAAAAAAgGcE-ye-gAA","partition":"AAAAAAAAAAEAAAAAAAAAAg.1","offset":7,"#
        + #""timestamp":"2026-01-31T12:00:00.250Z""#

    private func bench(_ path: String = "/api/v1/stream", unauthenticated: Bool = false) -> GraphQLBench {
        let bench = GraphQLBench(path: path, subprotocol: nil)
        #expect(bench.open(unauthenticated: unauthenticated) == [])
        return bench
    }

    @Test("answers a ping with a pong, which has the same id")
    func pings() {
        let bench = bench()
        #expect(bench.send(#"{"type":"ping","timestamp":"2025-12-13T10:30:00.000Z"}"#) == [])
        #expect(bench.answer(.pong) == [#"{"type":"pong",\#(now)}"#])
        _ = bench.send(#"{"type":"ping","id":7}"#)
        #expect(bench.answer(.pong) == [#"{"type":"pong",\#(now),"id":7}"#])
    }

    @Test("authenticates with a message, also a second time on the same connection")
    func authentication() {
        let bench = bench(unauthenticated: true)
        for _ in 0..<2 {
            _ = bench.send(#"{"type":"auth","payload":{"token":"abc"},"id":"a"}"#)
            guard case .authenticate("abc")? = bench.requests.first?.request.command else {
                Issue.record("no token was verified")
                return
            }
            let principal = Principal(user: "alice", groups: ["g"], roles: ["user"], expiry: time.wall)
            #expect(
                bench.answer(.authenticated(principal)) == [
                    #"{"type":"auth_success","payload":{"status":"success","user":"alice","groups":["g"],"#
                        + #""expires_at":"2026-01-31T12:00:00.250Z","roles":["user"]},\#(now),"id":"a"}"#
                ])
        }
        _ = bench.send(#"{"type":"auth","payload":{"token":"abc"}}"#)
        #expect(
            bench.answer(.refused(.authenticationFailed("bad"))) == [
                #"{"type":"auth_error","payload":{"status":"error","message":"authentication failed: bad","#
                    + #""code":"AUTH_FAILED","details":{}},\#(now)}"#
            ])
    }

    @Test("publishes")
    func publishing() {
        let bench = bench()
        _ = bench.send(
            #"{"type":"publish","payload":{"topic":"chat","message":{ "a":1.0 },"event":"e","key":"k","ack":"stored"},"id":"p"}"#
        )
        guard case .publish(let publish)? = bench.requests.first?.request.command else {
            Issue.record("nothing was published")
            return
        }
        #expect(String(decoding: publish.payload, as: UTF8.self) == #"{ "a":1.0 }"#)
        #expect(publish.event == "e" && publish.key == "k" && publish.acknowledgement == .stored)
        let receipt = Receipt(partition: partition, offset: 7, time: time, sequence: 9, isRepeat: false)
        #expect(
            bench.answer(.published(name("chat"), receipt, .stored))
                == [#"{"type":"data","payload":{"status":"success",\#(place),"ack":"stored"},\#(now),"id":"p"}"#])
    }

    @Test("confirms a subscription when all its topics are active, and adds its id to every event")
    func subscribing() throws {
        let bench = bench()
        #expect(bench.send(#"{"type":"subscribe","payload":{"topics":["chat","b"],"topic":"chat"},"id":"s1"}"#) == [])
        let (branch, request) = try #require(bench.requests.first)
        let cursor = Cursor([partition: 6])
        let live = Reply.subscribed(
            filter("chat"), cursors: [(name("chat"), cursor)], recovered: true, missed: 0)
        #expect(bench.answer(live) == [])
        let second = Reply.subscribed(filter("b"), cursors: [(name("b"), Cursor())], recovered: true, missed: 0)
        let said = bench.conversation.steps(for: second, to: request.reference)
        guard case .send(let text)? = said.first else {
            Issue.record("no acknowledgement")
            return
        }
        #expect(
            String(decoding: text, as: UTF8.self)
                == #"{"type":"data","payload":{"status":"subscribed","topics":["chat","b"],"#
                + #""cursor":{"chat":{"AAAAAAAAAAEAAAAAAAAAAg.1":6},"b":{}}},\#(now),"id":"s1"}"#)
        let form = try #require(branch.flatMap { bench.forms[$0] })
        #expect(
            String(
                decoding: form.text(of: message(#"{ "b":1.50 }"#, key: "k", user: "alice", messageID: "m")),
                as: UTF8.self)
                == #"{"type":"data","payload":{"status":"event","topic":"chat","event":"new-message","source":"s1","#
                + #""data":{ "b":1.50 },\#(place),"key":"k","user":"alice","message_id":"m"},\#(now),"id":"s1"}"#)
        #expect(bench.send(#"{"type":"unsubscribe","id":"s1"}"#) == ["end 1"])
        #expect(
            bench.answer(.pong) == [#"{"type":"data","payload":{"status":"unsubscribed"},\#(now),"id":"s1"}"#])
    }

    @Test("encodes an event's body once, and the whole message once for subscriptions with the same id")
    func sharing() throws {
        let forms = try ["\"a\"", "\"a\"", "7"].map { id in
            let bench = bench()
            _ = bench.send(#"{"type":"subscribe","payload":{"topic":"chat"},"id":\#(id)}"#)
            return try #require(bench.forms[BranchID(rawValue: 1)])
        }
        #expect(forms[0] == forms[1])
        #expect(forms[0] != forms[2] && forms[0].body == forms[2].body)
    }

    @Test("ends a subscription without an id by its topics, and refuses unknown ones")
    func unsubscribing() {
        let bench = bench()
        _ = bench.send(#"{"type":"subscribe","payload":{"topic":"a"}}"#)
        _ = bench.send(#"{"type":"subscribe","payload":{"topics":["b","c"]}}"#)
        #expect(bench.send(#"{"type":"unsubscribe","payload":{"topics":["c","b"]}}"#) == ["end 2"])
        #expect(
            refusal(of: #"{"type":"unsubscribe","payload":{"topics":["c"]}}"#, bench)?.contains("these topics") == true)
        #expect(refusal(of: #"{"type":"unsubscribe","id":"x"}"#, bench)?.contains(#"has the id "x""#) == true)
    }

    @Test("counts the filters of a subscription toward the connection's memory, until the subscription ends")
    func memoryOfFilters() {
        let bench = bench()
        let long = String(repeating: "x", count: 200)
        let names: [String] = (0..<100).map { (number: Int) in "\"\(long)\(number)\"" }
        let topics: String = names.joined(separator: ",")
        _ = bench.send(#"{"type":"subscribe","payload":{"topics":[\#(topics)]},"id":"s1"}"#)
        #expect(bench.conversation.heldBytes >= 20_000)
        _ = bench.send(#"{"type":"unsubscribe","id":"s1"}"#)
        #expect(bench.conversation.heldBytes == 0)
    }

    /// Returns the error with which a message is refused, or `nil` if it is accepted.
    private func refusal(of text: String, _ bench: GraphQLBench) -> String? {
        _ = bench.send(text)
        guard case .refuse(let refusal)? = bench.requests.last?.request.command else { return nil }
        return refusal.sentence
    }

    @Test(
        "says what is wrong with a message, and what would be valid",
        arguments: [
            ("nonsense", "is not valid JSON"), ("[1]", "must be an object"),
            ("{}", #""type" is missing; known types are"#),
            (#"{"type":7}"#, "must be a string"), (#"{"type":"dance"}"#, "unknown type \"dance\""),
            (#"{"type":"ping","payload":null}"#, #""payload" is null; it must be an object"#),
            (#"{"type":"ping","payload":[]}"#, #""payload" is an array"#),
            (#"{"type":"ping","id":{}}"#, "must be a string or a number"),
            (#"{"type":"ping","type":"ping"}"#, "type"), (#"{"type":"auth"}"#, #""token" is missing"#),
            (#"{"type":"subscribe"}"#, #""topic" or "topics" is missing"#),
            (#"{"type":"subscribe","payload":{"topic":"a+"}}"#, "must be a whole level"),
            (#"{"type":"subscribe","payload":{"topics":"a"}}"#, "must be an array"),
            (#"{"type":"subscribe","payload":{"query":7}}"#, #""query" is 7"#),
            (#"{"type":"query"}"#, #""sql" is missing"#),
            (#"{"type":"query","payload":{"sql":"SELECT 1","params":1}}"#, "must be an array or an object"),
            (#"{"type":"batch","payload":{"queries":[]}}"#, "1 to 100"),
            (#"{"type":"batch","payload":{"queries":[1]}}"#, "must hold only objects"),
            (#"{"type":"publish","payload":{"topic":"a"}}"#, #""message" is missing"#),
            (#"{"type":"publish","payload":{"message":1}}"#, #""topic" is missing"#),
            (#"{"type":"publish","payload":{"topic":"a","message":1,"ack":"none"}}"#, "accepted, stored or replicated"),
        ])
    func invalid(text: String, words: String) {
        let said = refusal(of: text, bench())
        #expect(said?.contains(words) == true, "\(said ?? "not refused")")
    }

    @Test("refuses invalid JSON with the id in it")
    func brokenMessages() {
        let bench = bench()
        _ = bench.send(#"{"type":"publish","payload":{"message":"\ud83d"},"id":"p-1"}"#)
        #expect(bench.requests.last?.request.reference.id == Array(#""p-1""#.utf8))
    }

    @Test("reports every refusal in RustyDB's format", arguments: refusals)
    func errors(refusal: Refusal) {
        let bench = bench()
        _ = bench.send(#"{"type":"publish","payload":{"topic":"chat","message":1},"id":"p"}"#)
        let details = refusal.sentence.contains("\"chat\"") ? #"{"topic":"chat"}"# : "{}"
        let error =
            #"{"type":"error","payload":{"status":"error","message":"\#(refusal.sentence.replacing("\"", with: "\\\""))","#
            + #""code":"\#(refusal.code)","details":\#(details)},\#(now),"id":"p"}"#
        #expect(bench.answer(.refused(refusal)) == [error])
        _ = bench.send(#"{"type":"subscribe","payload":{"topic":"chat"},"id":"p"}"#)
        #expect(bench.answer(.refused(refusal)) == ["end 1", error])
    }

    private func chunk(_ number: Int, _ rows: [[QueryValue]], end: QueryEnd? = nil) -> Reply {
        .rows(
            QueryChunk(
                number: number, columns: [QueryColumn(name: "name"), QueryColumn(name: "age")],
                rows: rows.map { QueryRow(values: $0) }, figures: QueryFigures(), end: end))
    }

    private let alice: [QueryValue] = [.text("Alice"), .integer(25)]
    private let bob: [QueryValue] = [.text("Bob"), .integer(30)]

    @Test("answers a query with the whole result if it is not streaming")
    func queries() throws {
        let bench = bench()
        _ = bench.send(
            #"{"type":"query","payload":{"sql":"SELECT 1","params":[18,{"a":1}],"streaming":false},"id":"query-001"}"#)
        let reference = try #require(bench.requests.first?.request.reference)
        guard case .query(let query)? = bench.requests.first?.request.command else {
            Issue.record("nothing is asked")
            return
        }
        #expect(query.sql == "SELECT 1" && query.chunkRows == 1_000)
        #expect(query.parameters == .positional([.integer(18), .json(Array(#"{"a":1}"#.utf8))]))
        #expect(bench.conversation.steps(for: chunk(0, [alice]), to: reference).isEmpty)
        #expect(
            bench.answer(chunk(1, [bob], end: .complete)) == [
                #"{"type":"data","payload":{"status":"success","rows":[["Alice",25],["Bob",30]],"columns":["name","age"],"#
                    + #""rows_affected":2,"has_more":false},\#(now),"id":"query-001"}"#
            ])
    }

    @Test("runs a live query like the example in RustyDB's documentation, until unsubscribe")
    func liveQueries() throws {
        let bench = bench()
        _ = bench.send(#"{"type":"subscribe","payload":{"query":"SELECT name, age FROM users"},"id":"sub-1"}"#)
        let request = try #require(bench.requests.first?.request)
        guard case .query(let query) = request.command else {
            Issue.record("nothing is queried")
            return
        }
        #expect(query.sql == "SELECT name, age FROM users" && query.isLive)
        let said = bench.conversation.steps(for: chunk(0, [alice]), to: request.reference)
        #expect(said.count == 1)
        let again = #"{"type":"subscribe","payload":{"query":"SELECT 1"},"id":"sub-1"}"#
        #expect(refusal(of: again, bench)?.contains("already") == true)
        _ = bench.send(#"{"type":"unsubscribe","id":"sub-1"}"#)
        guard case .cancelQuery? = bench.requests.last?.request.command else {
            Issue.record("nothing is cancelled")
            return
        }
    }

    @Test("reports an invalid token in RustyDB's format before the connection is closed")
    func refusedTokens() {
        let bench = bench(unauthenticated: true)
        #expect(bench.conversation.explainsRefusals)
        #expect(
            bench.notify(.refused(.authenticationExpired)).first?.hasPrefix(
                #"{"type":"auth_error","payload":{"status":"error","message":"the token has expired"#) == true)
        #expect(bench.notify(.refused(.rateLimited)).first?.hasPrefix(#"{"type":"error""#) == true)
    }

    @Test("streams the rows of a query, with has_more except at the end, until unsubscribe")
    func streaming() throws {
        let bench = bench()
        _ = bench.send(#"{"type":"query","payload":{"sql":"SELECT 1","streaming":true},"id":7}"#)
        let request = try #require(bench.requests.first?.request)
        func said(_ reply: Reply) -> [String] {
            bench.conversation.steps(for: reply, to: request.reference).map { step in
                guard case .send(let text) = step else { return "no text" }
                return String(decoding: text, as: UTF8.self)
            }
        }
        #expect(
            said(chunk(0, [alice])) == [
                #"{"type":"data","payload":{"status":"success","rows":[["Alice",25]],"columns":["name","age"],"#
                    + #""rows_affected":1,"has_more":true},\#(now),"id":7}"#
            ])
        _ = bench.send(#"{"type":"unsubscribe","id":7}"#)
        guard case .cancelQuery(let id)? = bench.requests.last?.request.command else {
            Issue.record("nothing is cancelled")
            return
        }
        #expect(id == Array("7".utf8))
        #expect(
            said(chunk(1, [], end: .cancelled)) == [
                #"{"type":"data","payload":{"status":"cancelled","rows":[],"columns":["name","age"],"#
                    + #""rows_affected":0,"has_more":false},\#(now),"id":7}"#
            ])
        _ = bench.send(#"{"type":"query","payload":{"sql":"SELECT 1","streaming":true},"id":7}"#)
        let last = try #require(bench.requests.last?.request.reference)
        guard case .send(let text)? = bench.conversation.steps(for: chunk(0, [], end: .limit(.rows(5))), to: last).first
        else {
            Issue.record("a limit is not told")
            return
        }
        let words = String(decoding: text, as: UTF8.self)
        #expect(words.hasPrefix(#"{"type":"error""#) && words.contains("QUERY_ERROR") && words.contains("5 rows"))
    }

    @Test("answers a batch once, in the order of its queries, including refusals")
    func batches() {
        let bench = bench()
        _ = bench.send(#"{"type":"batch","payload":{"queries":[{"sql":"SELECT 1"},{"sql":"SELECT 2"}]},"id":"b"}"#)
        #expect(bench.requests.count == 2)
        let first = bench.requests[0].request.reference
        let second = bench.requests[1].request.reference
        #expect(bench.conversation.steps(for: .refused(.queryWrong("wrong")), to: second).isEmpty)
        let steps = bench.conversation.steps(for: chunk(0, [alice], end: .complete), to: first)
        guard case .send(let text)? = steps.first else {
            Issue.record("no answer")
            return
        }
        #expect(
            String(decoding: text, as: UTF8.self)
                == #"{"type":"data","payload":{"results":[{"status":"success","rows":[["Alice",25]],"columns":["name","age"],"#
                + #""rows_affected":1,"has_more":false},{"status":"error","message":"wrong","code":"QUERY_ERROR","details":{}}]},"#
                + #"\#(now),"id":"b"}"#)
    }

    @Test("limits the size of buffered results")
    func largeBatches() throws {
        let bench = bench()
        let megabyte: [QueryValue] = [.text(String(repeating: "x", count: 1 << 20))]
        for _ in 0..<2 {
            let queries = Array(repeating: #"{"sql":"SELECT 1"}"#, count: 20).joined(separator: ",")
            _ = bench.send(#"{"type":"batch","payload":{"queries":[\#(queries)]},"id":"b"}"#)
            let requests = bench.requests.suffix(20).map(\.request.reference)
            var answer = ""
            for request in requests {
                for case .send(let text) in bench.conversation.steps(
                    for: chunk(0, [megabyte], end: .complete), to: request)
                {
                    answer += String(decoding: text, as: UTF8.self)
                }
            }
            // A result leaves the buffer when it is sent, so the second batch can use the whole limit again.
            #expect(answer.utf8.count > 15 << 20 && answer.utf8.count < 17 << 20)
            #expect(answer.contains("larger than 16 MiB"))
        }
    }

    @Test("counts column names toward the size of a batch")
    func namesInBatch() {
        let bench = bench()
        let queries: String = [String](repeating: #"{"sql":"SELECT 1"}"#, count: 20).joined(separator: ",")
        _ = bench.send(#"{"type":"batch","payload":{"queries":[\#(queries)]},"id":"b"}"#)
        let column = QueryColumn(name: String(repeating: "x", count: 1_000_000))
        let empty = QueryChunk(number: 0, columns: [column], rows: [], figures: QueryFigures(), end: .complete)
        var bytes = 0
        for request in bench.requests.suffix(20).map(\.request.reference) {
            for case .send(let text) in bench.conversation.steps(for: .rows(empty), to: request) { bytes += text.count }
        }
        let megabytes: Int = bytes / 1_000_000
        #expect(megabytes == 16)
        #expect(bench.conversation.heldBytes == 0)
    }

    @Test("refuses an id that is in use, and subscriptions above the limit")
    func bounds() {
        let bench = bench()
        for index in 0..<BranchID.limit {
            _ = bench.send(#"{"type":"subscribe","payload":{"topic":"a"},"id":\#(index)}"#)
        }
        #expect(
            refusal(of: #"{"type":"subscribe","payload":{"topic":"a"},"id":"more"}"#, bench)?.contains("100") == true)
        _ = bench.send(#"{"type":"unsubscribe","id":0}"#)
        #expect(
            refusal(of: #"{"type":"subscribe","payload":{"topic":"a"},"id":1}"#, bench)
                == "the id 1 is already used by another subscription")
        #expect(bench.conversation.requestsPerSecond == 100)
    }

    @Test("reports gaps, cursors, ended subscriptions and warnings")
    func notices() {
        let bench = bench()
        _ = bench.send(#"{"type":"subscribe","payload":{"topic":"chat"},"id":"s"}"#)
        let branch = BranchID(rawValue: 1)
        #expect(
            bench.notify(.gap(name("chat"), Gap(partition: partition, from: 2, to: 5, reason: .overrun)), branch) == [
                #"{"type":"data","payload":{"status":"gap","topic":"chat","partition":"AAAAAAAAAAEAAAAAAAAAAg.1","#
                    + #""reason":"overrun","from":2,"to":5},\#(now),"id":"s"}"#
            ])
        #expect(
            bench.notify(.cursor(name("chat"), Cursor([partition: 6])), branch) == [
                #"{"type":"data","payload":{"status":"cursor","topic":"chat","cursor":{"AAAAAAAAAAEAAAAAAAAAAg.1":6}},\#(now),"id":"s"}"#
            ])
        #expect(
            bench.notify(.subscriptionEnded(name("chat"), .topicUnknown(name("chat"))), branch).first?
                .hasPrefix(#"{"type":"error","payload":{"status":"error","message":"topic \"chat\" does not exist"#)
                == true)
        #expect(
            bench.notify(.tokenExpiring(time.wall))
                == [
                    #"{"type":"data","payload":{"status":"auth_expiring","expires_at":"2026-01-31T12:00:00.250Z"},\#(now)}"#
                ])
        #expect(
            bench.notify(.draining(retryAfter: .milliseconds(1_500), nodes: ["node-b"])) == [
                #"{"type":"data","payload":{"status":"draining","retry_after_ms":1500,"nodes":["node-b"]},\#(now)}"#
            ])
    }

    @Test("sends metrics at the metrics endpoint as soon as the client is authenticated")
    func metrics() {
        let unauthenticated = bench("/api/v1/metrics/stream", unauthenticated: true)
        #expect(unauthenticated.requests.isEmpty)
        _ = unauthenticated.send(#"{"type":"auth","payload":{"token":"abc"}}"#)
        #expect(unauthenticated.answer(.authenticated(Principal(user: "a", roles: []))).count == 1)
        guard case .followFigures? = unauthenticated.requests.first?.request.command else {
            Issue.record("no figures are followed")
            return
        }
        #expect(unauthenticated.answer(.followingFigures) == [])
        #expect(
            unauthenticated.notify(.figures(report), BranchID(rawValue: 1)) == [
                #"{"type":"data","payload":{"status":"metrics","node":"node-a","cpu":45.2,"memory":1024000000,"#
                    + #""connections":3,"subscriptions":4,"messages_in":5,"messages_out":6,"topics":7,"#
                    + #""cluster":{"name":"roost","members":1,"alive":1,"lag":0}},\#(now)}"#
            ])
        #expect(
            unauthenticated.notify(
                .figuresEnded(.permissionDenied(action: "monitor", topic: "$monitor")), BranchID(rawValue: 1)
            )
            .first == "end 1")
    }
}
