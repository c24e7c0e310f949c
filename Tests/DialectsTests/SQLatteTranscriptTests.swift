import Broker
import Dialects
import Model
import Testing

@Suite("The SQLatte protocol")
struct SQLatteTranscriptTests {
    private func bench(unauthenticated: Bool = false) -> GraphQLBench {
        let bench = GraphQLBench(path: "/ws", subprotocol: nil)
        #expect(bench.open(unauthenticated: unauthenticated) == [])
        return bench
    }

    private func figures(_ rows: Int, of messages: UInt64 = 0, read: UInt64 = 0) -> QueryFigures {
        var figures = QueryFigures()
        figures.rows = UInt64(rows)
        figures.elapsed = .milliseconds(150)
        figures.sources = [QueryFigures.Source(topic: name("orders"))]
        figures.sources[0].messages = read
        figures.sources[0].total = messages
        return figures
    }

    private func chunk(_ rows: [[QueryValue]], _ figures: QueryFigures, end: QueryEnd? = nil) -> Reply {
        .rows(
            QueryChunk(
                number: 0, columns: [QueryColumn(name: "id"), QueryColumn(name: "amount")],
                rows: rows.map { QueryRow(values: $0) }, figures: figures, end: end))
    }

    private func numbers(_ count: Int) -> [[QueryValue]] {
        (0..<count).map { [.integer(Int64($0)), .integer(100)] }
    }

    /// Returns the messages that follow from a reply to a request.
    private func replies(_ bench: GraphQLBench, _ reply: Reply, to place: Int = 0) -> [String] {
        bench.conversation.steps(for: reply, to: bench.requests[place].request.reference).map { step in
            guard case .send(let text) = step else { return "no text" }
            return String(decoding: text, as: UTF8.self)
        }
    }

    @Test("runs a question that is already SQL")
    func questions() {
        let bench = bench()
        let sql = "SELECT * FROM orders"
        #expect(
            bench.send(
                #"{"type":"query","data":{"question":"\#(sql)","schema":"Table: orders...","session_id":"abc123"}}"#)
                == [#"{"type":"query_start","data":{"query_id":"q_1"}}"#])
        guard case .query(let query)? = bench.requests.first?.request.command else {
            Issue.record("nothing is asked")
            return
        }
        #expect(query.sql == sql && query.parameters == .none && !query.isLive)
        #expect(
            replies(bench, chunk([], figures(0, of: 200, read: 50)))
                == [
                    #"{"type":"query_progress","data":{"query_id":"q_1","progress":25,"message":"Processed 50 messages, 0 rows"}}"#
                ])
        #expect(
            replies(
                bench,
                chunk([[.integer(1), .integer(100)], [.integer(2), .integer(200)]], figures(2), end: .complete)) == [
                    #"{"type":"query_progress","data":{"query_id":"q_1","progress":100,"message":"Processed 0 messages, 2 rows"}}"#,
                    #"{"type":"query_result","data":{"query_id":"q_1","sql":"SELECT * FROM orders","columns":["id","amount"],"#
                        + #""rows":[[1,100],[2,200]],"total_rows":2,"execution_time_ms":150}}"#,
                ])
    }

    @Test("reports the progress of a query that reads no topic, but never 100 %")
    func progressWithoutTopics() {
        let bench = bench()
        _ = bench.send(
            #"{"type":"query","data":{"sql":"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n"}}"#
        )
        var figures = QueryFigures()
        let said = [0, 500, 1_000, 10_000, 3_600_000].flatMap { elapsed in
            figures.elapsed = .milliseconds(elapsed)
            return replies(bench, chunk([], figures))
        }
        let shown = [0, 4, 9, 49, 98].map {
            #"{"type":"query_progress","data":{"query_id":"q_1","progress":\#($0),"message":"Processed 0 messages, 0 rows"}}"#
        }
        #expect(said == shown)
    }

    @Test("sends up to 1,000 rows as one result, and more rows in chunks")
    func sizes() {
        let whole = bench()
        _ = whole.send(#"{"type":"query","data":{"sql":"SELECT 1","params":[7]}}"#)
        #expect(replies(whole, chunk(numbers(300), figures(300))).count == 1)
        let said = replies(whole, chunk(numbers(700), figures(1_000), end: .complete))
        #expect(
            said.count == 2 && said[1].hasPrefix(#"{"type":"query_result""#) && said[1].contains(#""total_rows":1000"#))

        let parts = bench()
        _ = parts.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#)
        #expect(replies(parts, chunk(numbers(300), figures(300))).count == 1)
        let first = replies(parts, chunk(numbers(1_000), figures(1_300)))
        #expect(
            first[0].hasPrefix(
                #"{"type":"result_chunk","data":{"query_id":"q_1","chunk":1,"columns":["id","amount"],"rows":[[0,100],[1,100],"#
            ))
        #expect(first.count == 2 && first[0].split(separator: "[").count == 1_002)
        let last = replies(parts, chunk(numbers(1), figures(1_301), end: .complete))
        #expect(last.count == 3 && last[0].contains(#""chunk":2"#) && last[0].hasSuffix("[999,100],[0,100]]}}"))
        #expect(
            last[2] == #"{"type":"result_complete","data":{"query_id":"q_1","sql":"SELECT 1","total_rows":1301,"#
                + #""total_chunks":2,"execution_time_ms":150}}"#)
    }

    @Test("counts the memory of the rows that it has not sent yet")
    func memoryOfRows() {
        let bench = bench()
        _ = bench.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#)
        let rows = [[QueryValue]](repeating: [.blob([1]), .blob([2])], count: 1_000)
        _ = replies(bench, chunk(rows, figures(1_000)))
        #expect(bench.conversation.heldBytes > 140_000)
        _ = replies(bench, chunk(numbers(1), figures(1_001)))
        #expect(bench.conversation.heldBytes < 1_000)
    }

    @Test("sends few but large rows in chunks")
    func bytes() {
        let bench = bench()
        _ = bench.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#)
        let wide: [QueryValue] = [.text(String(repeating: "x", count: 700_000)), .null]
        #expect(replies(bench, chunk([wide], figures(1))).count == 1)
        let said = replies(bench, chunk([wide], figures(2)))
        #expect(said.count == 2 && said[0].hasPrefix(#"{"type":"result_chunk","data":{"query_id":"q_1","chunk":1,"#))
        #expect(replies(bench, chunk([], figures(2), end: .complete)).last?.contains(#""total_chunks":1"#) == true)
    }

    @Test("reports the limit that ended a query, after the rows found so far")
    func limits() {
        let bench = bench()
        _ = bench.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#)
        let said = replies(bench, chunk(numbers(1), figures(1), end: .limit(.rows(1))))
        #expect(said.count == 2 && said[0].hasPrefix(#"{"type":"result_chunk""#))
        #expect(
            said[1] == #"{"type":"error","data":{"message":"Query execution failed","#
                + #""error":"the query exceeded its limit of 1 rows","code":"QUERY_ERROR","query_id":"q_1"}}"#)
    }

    private func asksInWords() -> GraphQLBench {
        let bench = bench()
        let question = #"{"type":"query","data":{"question":"Show top 10 customers","schema":"Table: customers"}}"#
        #expect(bench.send(question) == [#"{"type":"query_start","data":{"query_id":"q_1"}}"#])
        guard case .request(let ask)? = bench.requests.first?.request.command else {
            Issue.record("no translator is asked")
            return bench
        }
        #expect(ask.topic.text == "$query/translate" && ask.timeout == .seconds(30))
        #expect(
            String(decoding: ask.payload, as: UTF8.self)
                == #"{"question":"Show top 10 customers","schema":"Table: customers"}"#)
        return bench
    }

    private func translates(_ bench: GraphQLBench, _ answer: String) -> [String] {
        let part = RequestProgress.part(
            SQLatteTranscriptTests.translator, payload: Array(answer.utf8), source: "s9", time: time.wall)
        #expect(replies(bench, .requested(part)) == [])
        return bench.answer(.requested(.finished(SQLatteTranscriptTests.translator, replies: 1)))
    }

    private static let translator = name("$query/translate")

    @Test("has a question translated, and runs the resulting query")
    func words() {
        for answer in [#"{"sql":"SELECT 7"}"#, #""SELECT 7""#] {
            let bench = asksInWords()
            #expect(translates(bench, answer) == [])
            guard case .query(let query)? = bench.requests.first?.request.command else {
                Issue.record("nothing is asked")
                return
            }
            #expect(query.sql == "SELECT 7")
            let said = bench.answer(chunk([[.integer(7), .integer(8)]], figures(1), end: .complete))
            #expect(said.last?.contains(#""query_id":"q_1","sql":"SELECT 7","columns""#) == true)
        }
    }

    @Test("reports a failed translation, and a missing translator")
    func untranslated() {
        for (answer, words) in [(#"{"error":"no such thing"}"#, "no such thing"), ("7", "must be {\\\"sql\\\"")] {
            let said = translates(asksInWords(), answer)
            #expect(
                said.count == 1 && said[0].contains(words)
                    && said[0].contains(#""code":"QUERY_ERROR","query_id":"q_1""#))
        }
        let nobody: [Refusal] = [
            .requestFailed(.nobody(Self.translator)), .topicUnknown(Self.translator),
        ]
        for refusal in nobody {
            let said = asksInWords().answer(.refused(refusal))
            #expect(
                said.count == 1 && said[0].contains("no translator") && said[0].contains(#""code":"NOT_SUPPORTED""#))
        }
        let late = asksInWords().answer(.refused(.requestFailed(.timedOut(Self.translator))))
        #expect(late.first?.contains("REQUEST_TIMEOUT") == true)
    }

    @Test("sends query_completed for the connection's own queries to subscribed clients")
    func completions() {
        let bench = bench()
        #expect(
            bench.send(#"{"type":"subscribe","data":{"events":["query_completed"]}}"#)
                == [#"{"type":"subscribed","data":{"events":["query_completed"]}}"#])
        #expect(bench.requests.isEmpty)
        _ = bench.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#)
        #expect(
            bench.answer(chunk(numbers(1), figures(1), end: .complete)).last
                == #"{"type":"query_completed","data":{"query_id":"q_1","success":true,"total_rows":1,"execution_time_ms":150}}"#
        )
        _ = bench.send(#"{"type":"query","data":{"sql":"SELECT * FROM nowhere"}}"#)
        #expect(
            bench.answer(.refused(.tableUnknown("nowhere"))) == [
                #"{"type":"error","data":{"message":"Query execution failed","error":"there is no topic \"nowhere\" that you may read","#
                    + #""code":"TABLE_NOT_FOUND","query_id":"q_2"}}"#,
                #"{"type":"query_completed","data":{"query_id":"q_2","success":false,"total_rows":0,"execution_time_ms":0}}"#,
            ])
    }

    private func live(_ filter: String) -> Reply {
        .subscribed(SQLatteTranscriptTests.filter(filter), cursors: [], recovered: true, missed: 0)
    }

    private static func filter(_ text: String) -> TopicFilter {
        guard let filter = try? TopicFilter(text) else { preconditionFailure("\(text) is a filter") }
        return filter
    }

    private func subscriptions(_ bench: GraphQLBench) -> [String] {
        bench.requests.map { asked in
            switch asked.request.command {
            case .subscribe(let subscribe):
                "\(subscribe.filters.map(\.text)) \(subscribe.conditions.map { "\($0)" })"
            case .unsubscribe(let filters): "not \(filters.map(\.text))"
            default: "something else"
            }
        }
    }

    @Test("subscribes to event types in all topics, and to schedules in the system topic")
    func subscribing() {
        let bench = bench()
        #expect(
            bench.send(#"{"type":"subscribe","data":{"events":["schedule_executed","query_completed","sale"]}}"#) == [])
        #expect(
            subscriptions(bench) == [
                ##"["#"] ["anyEvent([\"sale\"])"]"##, ##"["$schedules/#"] ["anyEvent([\"schedule_executed\"])"]"##,
            ])
        #expect(bench.answer(live("#")) == [])
        #expect(
            bench.answer(live("$schedules/#"))
                == [#"{"type":"subscribed","data":{"events":["schedule_executed","query_completed","sale"]}}"#])
        // A new event type changes one subscription. An event type that is already subscribed changes none.
        #expect(bench.send(#"{"type":"subscribe","data":{"events":["refund","sale"]}}"#) == [])
        #expect(subscriptions(bench) == [##"["#"] ["anyEvent([\"sale\", \"refund\"])"]"##])
        #expect(bench.answer(live("#")).count == 1)
        #expect(bench.send(#"{"type":"unsubscribe","data":{"events":["schedule_executed"]}}"#) == [])
        #expect(subscriptions(bench) == [##"not ["$schedules/#"]"##])
        #expect(
            bench.answer(.unsubscribed(Self.filter("$schedules/#")))
                == [#"{"type":"unsubscribed","data":{"events":["query_completed","sale","refund"]}}"#])
    }

    private func change(_ type: String, _ event: String, _ bench: GraphQLBench) -> [String] {
        bench.send(#"{"type":"\#(type)","data":{"events":["\#(event)"]}}"#)
    }

    private func answer(_ type: String, _ events: String...) -> String {
        #"{"type":"\#(type)","data":{"events":[\#(events.map { "\"\($0)\"" }.joined(separator: ","))]}}"#
    }

    @Test("passes subscription changes to the broker one at a time, and answers them in order")
    func pipelinedChanges() {
        let bench = bench()
        for (type, event) in [("subscribe", "a"), ("subscribe", "a"), ("unsubscribe", "a"), ("subscribe", "b")] {
            #expect(change(type, event, bench) == [])
        }
        #expect(subscriptions(bench) == [##"["#"] ["anyEvent([\"a\"])"]"##])
        #expect(bench.answer(live("#")) == [answer("subscribed", "a"), answer("subscribed", "a")])
        #expect(subscriptions(bench) == [##"not ["#"]"##])
        #expect(bench.answer(.unsubscribed(Self.filter("#"))) == [answer("unsubscribed")])
        #expect(subscriptions(bench) == [##"["#"] ["anyEvent([\"b\"])"]"##])
        #expect(bench.answer(live("#")) == [answer("subscribed", "b")])
        #expect(bench.conversation.heldBytes == 0)
    }

    @Test("undoes a refused subscription change, and refuses the changes that wait behind it")
    func changesAfterRefusal() {
        let bench = bench()
        _ = bench.send(#"{"type":"subscribe","data":{"events":["schedule_executed","a"]}}"#)
        _ = change("subscribe", "b", bench)
        #expect(bench.answer(.refused(.rateLimited)).map { $0.contains("RATE_LIMIT_EXCEEDED") } == [true, true])
        // The next change waits for the refused change's other command.
        #expect(change("subscribe", "c", bench) == [])
        #expect(bench.requests.count == 1)
        #expect(bench.answer(live("$schedules/#")) == [])
        #expect(subscriptions(bench) == [##"not ["#"]"##, ##"not ["$schedules/#"]"##])
        #expect(bench.answer(.refused(.rateLimited)) == [])
        #expect(bench.answer(.unsubscribed(Self.filter("$schedules/#"))) == [])
        #expect(subscriptions(bench) == [##"["#"] ["anyEvent([\"c\"])"]"##])
        #expect(bench.answer(live("#")) == [answer("subscribed", "c")])
    }

    @Test("limits the waiting changes, and counts their lists of event types as held memory")
    func waitingChangesAtLimit() {
        let bench = bench()
        for number in 0..<100 { #expect(change("subscribe", "\(number)", bench) == []) }
        #expect(bench.conversation.heldBytes > (1...100).reduce(0, +) * MemoryLayout<String>.stride)
        #expect(change("unsubscribe", "0", bench) == [])
        #expect(subscriptions(bench).count == 2)
        #expect(bench.answer(live("#")) == [answer("subscribed", "0")])
        // The change beyond the limit is refused, and leaves the others alone.
        #expect(bench.answer(.refused(.rateLimited)).map { $0.contains("RATE_LIMIT_EXCEEDED") } == [true])
        let answers = (1..<100).flatMap { _ in bench.answer(live("#")) }
        #expect(answers.count == 99 && answers.allSatisfy { $0.contains(#""events":["0","#) })
        #expect(bench.requests.isEmpty && bench.conversation.heldBytes == 0)
    }

    @Test("keeps its event types after a refused change")
    func typesAfterRefusal() {
        let bench = bench()
        _ = change("subscribe", "a", bench)
        _ = bench.answer(live("#"))
        _ = change("subscribe", "b", bench)
        _ = bench.answer(.refused(.rateLimited))
        #expect(change("subscribe", "a", bench) == [answer("subscribed", "a")])
        #expect(change("unsubscribe", "a", bench) == [])
        #expect(subscriptions(bench) == [##"not ["#"]"##])
    }

    @Test("reports a refused subscription once")
    func refusedSubscription() {
        let bench = bench()
        _ = bench.send(#"{"type":"subscribe","data":{"events":["schedule_executed","sale"]}}"#)
        #expect(
            bench.answer(.refused(.permissionDenied(action: "read", topic: "#"))) == [
                #"{"type":"error","data":{"message":"Subscription failed","#
                    + ##""error":"no permission to read on topic \"#\"","code":"PERMISSION_DENIED"}}"##
            ])
        #expect(bench.answer(live("$schedules/#")) == [])
    }

    @Test("uses the event's name as the type, and the published message as the data")
    func events() {
        let encoding = bench().conversation.encoding
        #expect(
            String(
                decoding: encoding.encode(message(#"{ "b":1.50 }"#, key: "k", user: "alice", messageID: "m")),
                as: UTF8.self)
                == #"{"type":"new-message","data":{ "b":1.50 },"topic":"chat","id":"AAAAAAAAAAEAAAAAAAAAAgGcE-ye-gAA","#
                + #""partition":"AAAAAAAAAAEAAAAAAAAAAg.1","offset":7,"timestamp":"2026-01-31T12:00:00.250Z","user":"alice"}"#
        )
    }

    @Test("authenticates with session_id, in auth or in the first query")
    func authentication() {
        let principal = Principal(user: "alice", groups: ["g"], roles: ["user"])
        let bench = bench(unauthenticated: true)
        _ = bench.send(#"{"type":"auth","data":{"session_id":"abc123"}}"#)
        guard case .authenticate("abc123")? = bench.requests.first?.request.command else {
            Issue.record("no token was verified")
            return
        }
        #expect(
            bench.answer(.authenticated(principal))
                == [#"{"type":"auth_success","data":{"user":"alice","groups":["g"],"roles":["user"]}}"#])

        let other = self.bench(unauthenticated: true)
        #expect(other.send(#"{"type":"query","data":{"sql":"SELECT 1","session_id":"abc123"}}"#) == [])
        #expect(other.send(#"{"type":"query","data":{"sql":"SELECT 2","session_id":"abc123"}}"#) == [])
        #expect(other.requests.count == 1)
        #expect(
            other.answer(.authenticated(principal)) == [
                #"{"type":"query_start","data":{"query_id":"q_1"}}"#,
                #"{"type":"query_start","data":{"query_id":"q_2"}}"#,
            ])
        #expect(other.requests.count == 2)

        let bad = self.bench(unauthenticated: true)
        _ = bad.send(#"{"type":"query","data":{"sql":"SELECT 1","session_id":"abc123"}}"#)
        #expect(
            bad.answer(.refused(.authenticationFailed("bad")))
                == [
                    #"{"type":"error","data":{"message":"Authentication failed","error":"authentication failed: bad","code":"AUTH_FAILED"}}"#
                ])
    }

    @Test("answers each message of a batch separately")
    func batches() {
        let bench = bench()
        let said = bench.send(
            #"{"type":"batch","data":{"messages":[{"type":"query","data":{"sql":"SELECT 1"}},"#
                + #""{\"type\":\"query\",\"data\":{\"sql\":\"SELECT 2\"}}",{"type":"dance"},{"type":"batch"},{"type":"ping"}]}}"#
        )
        #expect(said.count == 2 && bench.requests.count == 5)
        let refused = bench.requests.map { asked in
            if case .refuse(let refusal) = asked.request.command { refusal.sentence } else { "" }
        }
        #expect(refused[2].contains("unknown type") && refused[3].contains("cannot contain another batch"))
        #expect(replies(bench, .pong, to: 4) == [#"{"type":"pong","data":{}}"#])
    }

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
            (#"{"type":"ping","data":[]}"#, #""data" is an array; it must be an object"#),
            (#"{"type":"auth"}"#, #""session_id" is missing"#),
            (#"{"type":"auth","data":{"session_id":7}}"#, #""session_id" is 7; it must be a string"#),
            (#"{"type":"query"}"#, #""sql" and "question" are missing"#),
            (#"{"type":"query","data":{"sql":"SELECT 1","question":"why"}}"#, "are both given"),
            (#"{"type":"query","data":{"sql":"SELECT 1","params":1}}"#, "must be an array or an object"),
            (#"{"type":"query","data":{"question":"why","schema":1}}"#, #""schema" is 1"#),
            (#"{"type":"subscribe"}"#, #""events" is missing"#),
            (#"{"type":"subscribe","data":{"events":"a"}}"#, "must be an array"),
            (#"{"type":"subscribe","data":{"events":[]}}"#, "is empty"),
            (#"{"type":"subscribe","data":{"events":[7]}}"#, "array of strings"),
            (#"{"type":"subscribe","data":{"events":["query_result"]}}"#, "you cannot subscribe to it"),
            (#"{"type":"unsubscribe","data":{"events":["sale"]}}"#, "not subscribed"),
            (#"{"type":"batch","data":{"messages":[]}}"#, "1 to 100"),
        ])
    func invalid(text: String, words: String) {
        let said = refusal(of: text, bench())
        #expect(said?.contains(words) == true, "\(said ?? "not refused")")
    }

    @Test("reports every refusal in SQLatte's format", arguments: refusals)
    func errors(refusal: Refusal) {
        let bench = bench()
        _ = bench.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#)
        #expect(
            bench.answer(.refused(refusal)) == [
                #"{"type":"error","data":{"message":"Query execution failed","#
                    + #""error":"\#(refusal.sentence.replacing("\"", with: "\\\""))","code":"\#(refusal.code)","query_id":"q_1"}}"#
            ])
    }

    @Test("limits its queries and event types")
    func bounds() {
        let bench = bench()
        for _ in 0..<100 { _ = bench.send(#"{"type":"query","data":{"sql":"SELECT 1"}}"#) }
        #expect(refusal(of: #"{"type":"query","data":{"sql":"SELECT 1"}}"#, bench)?.contains("100 running") == true)
        let events = (0...100).map { "\"e\($0)\"" }.joined(separator: ",")
        #expect(refusal(of: #"{"type":"subscribe","data":{"events":[\#(events)]}}"#, bench)?.contains("100") == true)
    }

    @Test("reports gaps and warnings")
    func notices() {
        let bench = bench()
        #expect(
            bench.notify(.gap(name("chat"), Gap(partition: partition, from: 2, to: 5, reason: .overrun))) == [
                #"{"type":"gap","data":{"topic":"chat","partition":"AAAAAAAAAAEAAAAAAAAAAg.1","#
                    + #""reason":"overrun","from":2,"to":5}}"#
            ])
        #expect(
            bench.notify(.tokenExpiring(time.wall))
                == [#"{"type":"auth_expiring","data":{"expires_at":"2026-01-31T12:00:00.250Z"}}"#])
        #expect(
            bench.notify(.draining(retryAfter: .milliseconds(1_500), nodes: ["node-b"]))
                == [#"{"type":"draining","data":{"retry_after_ms":1500,"nodes":["node-b"]}}"#])
        #expect(
            bench.notify(.refused(.rateLimited))
                == [
                    #"{"type":"error","data":{"message":"Request failed","error":"too many messages: slow down","code":"RATE_LIMIT_EXCEEDED"}}"#
                ])
    }
}
