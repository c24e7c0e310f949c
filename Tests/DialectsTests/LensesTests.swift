import Broker
import Dialects
import JSON
import Model
import Testing

@Suite("The Lenses protocol")
struct LensesTests {
    private let conversation = LensesConversation()
    private static let payments: TopicName = {
        guard let name = try? TopicName("cc_payments") else { preconditionFailure("it is a topic's name") }
        return name
    }()

    private func ask(_ text: String) throws -> Request {
        let requests = conversation.requests(for: Array(text.utf8))
        return try #require(requests.count == 1 ? requests[0] : nil)
    }

    private func query(_ text: String) throws -> Query {
        guard case .query(let query) = try ask(text).command else { throw Unexpected() }
        return query
    }

    private func encode(_ reply: Reply, to request: Request) -> [String] {
        conversation.encode(reply, to: request.reference).map { String(decoding: $0, as: UTF8.self) }
    }

    /// - Parameter reserving: the field names that belong to the first message column.
    private func chunk(
        _ columns: [QueryColumn], _ rows: [QueryRow], _ end: QueryEnd? = nil, reserving: [String] = []
    ) -> Reply {
        var names = ReservedNames()
        let owner = columns.firstIndex { $0.role == .message } ?? 0
        for name in reserving { names.reserve(Array(name.utf8), for: owner) }
        var figures = QueryFigures()
        figures.id = "6a29ef99-3914-4640-b0dc-ec4a07c7ffc5"
        var source = QueryFigures.Source(topic: Self.payments)
        (source.messages, source.bytes, source.total) = (2, 20, 3)
        figures.sources = [source]
        figures.rows = UInt64(rows.count)
        figures.elapsed = .milliseconds(5)
        figures.started = WallTime(milliseconds: 1_678_901_355_694)
        figures.limits = QueryLimits(time: .seconds(3_600), bytes: 209_715_200, idle: .seconds(20))
        return .rows(
            QueryChunk(number: 0, columns: columns, reservedNames: names, rows: rows, figures: figures, end: end))
    }

    private struct Unexpected: Error {}

    private let origin = QueryRow.Origin(
        partition: 1, offset: 71, time: WallTime(milliseconds: 1_678_707_744_267), keySize: 10, valueSize: 79)
    private let metadata =
        #""metadata":{"offset":71,"partition":1,"timestamp":"2023-03-13T11:42:24.267Z","__keysize":10,"__valuesize":79,"#
        + #""keySchemaId":null,"valueSchemaId":null}"#
    private let tail = #""rowId":"6a29ef99-3914-4640-b0dc-ec4a07c7ffc5","statementIndex":null}"#

    @Test("returns the whole message with key and metadata for *, and then END")
    func star() throws {
        let request = try ask(#"{"sql": "SELECT * FROM sea_vessel_position_reports", "live": false}"#)
        let columns = [QueryColumn(name: "_key", role: .key), QueryColumn(name: "_value", role: .message)]
        let rows = [
            QueryRow(
                values: [.json(Array(#"{"MMSI":219005662}"#.utf8)), .json(Array(#"{"Type": 1}"#.utf8))], origin: origin),
            QueryRow(values: [.null, .text("{}")], origin: origin),
        ]
        let reply = chunk(columns, rows, .complete)
        #expect(
            encode(reply, to: request) == [
                #"{"type":"METADATA","data":{"fields":["offset","partition","timestamp","__keysize","__valuesize","#
                    + #""keySchemaId","valueSchemaId"]}}"#,
                #"{"type":"RECORD","data":{"key":{"MMSI":219005662},"value":{"Type": 1},\#(metadata),"rownum":0},\#(tail)"#,
                #"{"type":"RECORD","data":{"value":"{}",\#(metadata),"rownum":1},\#(tail)"#, #"{"type":"END"}"#,
            ])
        #expect(conversation.ends(after: reply, to: request.reference))
    }

    @Test("gives each of thousands of equally named members its own name")
    func members() throws {
        let request = try ask(#"{"sql": "SELECT *, 1 AS a FROM cc_payments"}"#)
        let message = "{" + Array(repeating: #""a":0"#, count: 20_000).joined(separator: ",") + "}"
        let row = QueryRow(values: [.json(Array(message.utf8)), .integer(1)])
        let reply = chunk(
            [QueryColumn(name: "_value", role: .message), QueryColumn(name: "a")], [row], reserving: ["a"])
        var last: String?
        expectNoQuadraticWork { last = encode(reply, to: request).last }
        let record = try #require(last)
        #expect(record.contains(#""value":{"a":0,"a_1":0,"a_2":0,"#) && record.contains(#","a_19999":0,"a_20000":1}"#))
    }

    @Test("skips thousands of reserved names without trying them again in every row", arguments: [1, 2])
    func reservedNames(first: Int) throws {
        let request = try ask(#"{"sql": "SELECT *, 1 AS x FROM a, b"}"#)
        let message = QueryColumn(name: "_value", role: .message)
        let row = QueryRow(values: [.json(Array("{}".utf8)), .json(Array(#"{"x":0}"#.utf8)), .integer(1)])
        let reply = chunk(
            [message, message, QueryColumn(name: "x")], Array(repeating: row, count: 1_000),
            reserving: ["x"] + (first...100_000).map { "x_\($0)" })
        var texts: [String] = []
        expectNoQuadraticWork { texts = encode(reply, to: request) }
        let value = first == 1 ? #""value":{"x_100001":0,"x_100002":1}"# : #""value":{"x_1":0,"x_100001":1}"#
        #expect(texts.filter { $0.contains(value) }.count == 1_000)
        #expect((1..<1_024).contains(conversation.heldBytes))
    }

    @Test("returns columns as an object, without metadata for aggregates")
    func aggregates() throws {
        let request = try ask(#"{"sql": "SELECT count(*), currency FROM cc_payments GROUP BY currency"}"#)
        let row = QueryRow(values: [.integer(20_066), .text("NOR")])
        let reply = chunk([QueryColumn(name: "count"), QueryColumn(name: "currency")], [row])
        #expect(
            encode(reply, to: request) == [
                #"{"type":"METADATA","data":{"fields":[]}}"#,
                #"{"type":"RECORD","data":{"value":{"count":20066,"currency":"NOR"},"rownum":0},\#(tail)"#,
            ])
        #expect(!conversation.ends(after: reply, to: request.reference))
        #expect(encode(chunk([], []), to: request) == [#"{"type":"HEARTBEAT"}"#])
    }

    @Test("sends statistics if the client wants them, and reports an exceeded limit")
    func thresholds() throws {
        let request = try ask(#"{"sql": "SET max.size = 1k; SELECT a FROM cc_payments", "stats": 2}"#)
        guard case .query(let query) = request.command else { throw Unexpected() }
        #expect(query.limits == QueryLimits(bytes: 1_024) && query.pulse == .milliseconds(100))
        let texts = encode(chunk([], [], .limit(.bytes(1_024))), to: request)
        let source = "6a29ef99-3914-4640-b0dc-ec4a07c70000"
        #expect(
            texts == [
                #"{"type":"STATS","data":{"id":"6a29ef99-3914-4640-b0dc-ec4a07c7ffc5","bytesRead":20,"#
                    + #""sources":{"\#(source)":"cc_payments"},"sourceConfigs":{"\#(source)":{"live.aggs":true,"#
                    + #""max.idle.time":20000,"format.timestamp":true,"show.bad.records":true,"kafka.offset.timeout":10000,"#
                    + #""max.query.time":3600000,"max.size":209715200}},"sourcesStats":{"\#(source)":{"0":{"#
                    + #""begin":0,"end":3,"offsetBound":3,"bytesRead":20,"recordsScanned":2}}},"badRecordsTotal":0,"#
                    + #""recordsSkipped":0,"results":0,"recordsScanned":2,"duration":5,"startedAt":1678901355694}}"#,
                #"{"type":"SENTINEL","data":{"event":"THRESHOLD_REACHED","reason":{"type":"max.size","amount":1024,"#
                    + #""source":"cc_payments","sourceId":"\#(source)"}}}"#,
                #"{"type":"END"}"#,
            ])
    }

    @Test(
        "accepts settings before the query, with and without units",
        arguments: [
            ("SET max.query.time = 10s; SELECT 1", QueryLimits(time: .seconds(10))),
            (
                "set max.idle.time='250'; SET max.size = 2mb; SELECT 1",
                QueryLimits(bytes: 2 << 20, idle: .milliseconds(250))
            ),
            ("SELECT 1", QueryLimits()),
        ])
    func settings(sql: String, limits: QueryLimits) throws {
        let query = try query(#"{"sql": "\#(sql)", "live": true}"#)
        #expect(query.limits == limits)
        #expect(query.sql == "SELECT 1" && query.isLive)
    }

    @Test(
        "refuses an invalid first message, and ends",
        arguments: [
            ("[]", "INVALID_MESSAGE"), (#"{"query": "SELECT 1"}"#, "\\\"sql\\\" is missing"),
            (#"{"sql": "SELECT 1", "live": 1}"#, "must be true or false"),
            (#"{"sql": "SELECT 1", "stats": 0}"#, "milliseconds"),
            (#"{"sql": "SET live.aggs = 1; SELECT 1"}"#, "must be true or false"),
            (#"{"sql": "SHOW VIEWS"}"#, "use SHOW TABLES"),
            (#"{"sql": "DESCRIBE TABLE"}"#, "and a name"), (#"{"sql": "SET parallel = 2; SELECT 1"}"#, "cannot be set"),
            (#"{"sql": "SET max.size = \#(String(repeating: "0", count: 256))1; SELECT 1"}"#, "the limit is 256"),
            (#"{"sql": "SET max.size = 0; SELECT 1"}"#, "above 0"),
            (#"{"sql": "SET max.query.time = 1125899906842623; SELECT 1", "stats": 100}"#, "at most 1099511627775"),
        ])
    func wrong(text: String, words: String) throws {
        let request = try ask(text)
        guard case .refuse(let refusal) = request.command else { throw Unexpected() }
        let texts = encode(.refused(refusal), to: request)
        #expect(texts.count == 2 && texts[1] == #"{"type":"END"}"#)
        #expect(texts[0].hasPrefix(#"{"type":"ERROR","data":""#) && texts[0].contains(words), "\(texts)")
    }

    @Test("accepts the largest value of max.query.time")
    func longestTime() throws {
        let query = try query(#"{"sql": "SET max.query.time = 1099511627775; SELECT 1", "stats": 100}"#)
        #expect(query.limits.time?.milliseconds == 1_099_511_627_775)
    }

    @Test("applies the settings in the example of Lenses' documentation")
    func flags() throws {
        let sql =
            "SET live.aggs=false; SET show.bad.records = false;\nSET format.timestamp='false'; SET kafka.offset.timeout = 20s; SELECT * FROM t"
        let request = try ask(#"{"sql": "\#(sql.replacing("\n", with: " "))", "live": true, "stats": 100}"#)
        guard case .query(let query) = request.command else { throw Unexpected() }
        #expect(query.sql == "SELECT * FROM t" && !query.repeatsAggregates)
        let columns = [QueryColumn(name: "_key", role: .key), QueryColumn(name: "_value", role: .message)]
        let texts = encode(
            chunk(columns, [QueryRow(values: [.null, .integer(7)], origin: origin)], .complete), to: request)
        #expect(texts[1].contains(#""timestamp":1678707744267,"#))
        for words in [
            #""live.aggs":false"#, #""format.timestamp":false"#, #""show.bad.records":false"#,
            #""kafka.offset.timeout":20000"#,
        ] {
            #expect(texts[2].contains(words), "\(texts[2])")
        }
    }

    @Test("returns the fields of joined messages in one object, each with its own name")
    func joins() throws {
        let request = try ask(#"{"sql": "SELECT *, 1 AS id FROM a JOIN b USING (id)"}"#)
        let columns = [
            QueryColumn(name: "_key", role: .key), QueryColumn(name: "_value", role: .message),
            QueryColumn(name: "_key", role: .key), QueryColumn(name: "_value", role: .message),
            QueryColumn(name: "id"),
        ]
        let messages = [#"{"id": 1, "a": [1.0]}"#, #"{"rare": 2, "a": null}"#].map { QueryValue.json(Array($0.utf8)) }
        let rows = [
            QueryRow(values: [.text("k"), messages[0], .text("l"), messages[1], .integer(3)]),
            QueryRow(values: [.text("k"), messages[0], .null, .null, .bool(true)]),
        ]
        let texts = encode(chunk(columns, rows, reserving: ["id", "rare"]), to: request)
        #expect(
            texts[1].contains(#""data":{"value":{"id":1,"a":[1.0],"rare_1":2,"a_1":null,"id_1":3},"rownum":0}"#),
            "\(texts[1])")
        #expect(texts[2].contains(#""data":{"value":{"id":1,"a":[1.0],"id_1":true},"rownum":1}"#), "\(texts[2])")
    }

    @Test("returns all pages of topics for SHOW TABLES")
    func tables() throws {
        let request = try ask(#"{"sql": "SHOW TABLES;"}"#)
        guard case .listTopics(let first) = request.command else { throw Unexpected() }
        #expect(first.after == nil)
        func definition(_ name: String) throws -> TopicDefinition {
            TopicDefinition(
                name: try TopicName(name), generation: 1, kind: .stream, durability: .disk, owner: "", groups: [],
                created: HybridTime(rawValue: 0), creator: Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1)),
                settings: TopicSettings())
        }
        let page = Reply.topics([try definition("$schedules"), try definition("cc_payments")], more: true)
        let texts = encode(page, to: request)
        #expect(texts.count == 3 && texts[0] == #"{"type":"METADATA","data":{"fields":[]}}"#)
        let payments = #"{"name":"cc_payments","type":"USER","partitions":null,"replicas":null},"rownum":1}"#
        #expect(texts[1].contains(#""type":"SYSTEM""#) && texts[2].contains(payments), "\(texts)")
        #expect(!conversation.ends(after: page, to: request.reference))
        let next = conversation.requestsAfterReply()
        guard next.count == 1, case .listTopics(let second) = next[0].command else { throw Unexpected() }
        #expect(second.after?.text == "cc_payments" && conversation.requestsAfterReply().isEmpty)
        let last = Reply.topics([], more: false)
        #expect(
            encode(last, to: next[0]) == [#"{"type":"END"}"#] && conversation.ends(after: last, to: next[0].reference))
    }

    @Test(
        "reads the newest messages to return a topic's fields for DESCRIBE TABLE",
        arguments: ["a-b", "`a-b`", "\\\"a-b\\\""])
    func description(name: String) throws {
        let query = try query(#"{"sql": "DESCRIBE TABLE \#(name)", "live": true}"#)
        #expect(query.newest == 1_000 && !query.isLive)
        #expect(try Set(SQLStatement(query.sql).tables.map(\.name)) == ["a-b"])
    }

    @Test("refuses a second query, and continues the first one")
    func again() throws {
        let first = try ask(#"{"sql": "SELECT 1"}"#)
        let second = try ask(#"{"sql": "SELECT 2"}"#)
        guard case .refuse(let refusal) = second.command else { throw Unexpected() }
        #expect(encode(.refused(refusal), to: second).count == 1)
        #expect(!conversation.ends(after: .refused(refusal), to: second.reference))
        #expect(conversation.ends(after: .refused(refusal), to: first.reference))
    }

    @Test("reports every refusal of the broker with its code")
    func refusals() throws {
        let request = try ask(#"{"sql": "SELECT 1"}"#)
        for refusal in [
            Refusal.queryWrong("x"), .tableUnknown("t"), .queryLimit(64), .rateLimited, .authenticationExpired,
            .internal("y"),
        ] {
            #expect(encode(.refused(refusal), to: request)[0].hasPrefix(#"{"type":"ERROR","data":"\#(refusal.code): "#))
        }
    }
}
