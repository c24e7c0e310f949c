import Broker
import Dialects
import Model
import Testing

@Suite("A GraphQL request")
struct GraphQLExecutionTests {
    private func topics(_ command: Command) -> Reply {
        switch command {
        case .listTopics: .topics([definition("a"), definition("b")], more: false)
        case .describeTopic(let topic): description(topic.text, messages: UInt64(topic.text.utf8.count))
        default: .refused(.internal("not asked in this test"))
        }
    }

    @Test("supports aliases, fragments, directives and variables, and keeps the order of fields")
    func selections() {
        let query = """
            query Q($yes: Boolean!, $no: Boolean = false) {
              second: topics { ...Facts name @skip(if: $yes) owner @include(if: $no) }
              __typename
              topics { ... on Topic { retention { messages seconds } } ... @include(if: $yes) { kind } }
            }
            fragment Facts on Topic { generation ...More }
            fragment More on Topic { created }
            """
        let facts = #"{"generation":1,"created":"2026-01-31T12:00:00.250Z"}"#
        let rest = #"{"retention":{"messages":10,"seconds":null},"kind":"STREAM"}"#
        #expect(
            graphQL(query, variables: #"{"yes":true}"#, operation: "Q", topics)
                == #"{"data":{"second":[\#(facts),\#(facts)],"__typename":"Query","topics":[\#(rest),\#(rest)]}}"#)
    }

    @Test("merges fields with the same key, and sends one command for all details of a topic")
    func merging() {
        var asked = 0
        let said = graphQL("{ topics { name } topics { messages bytes messages } }") { command in
            asked += 1
            return topics(command)
        }
        #expect(
            said
                == #"{"data":{"topics":[{"name":"a","messages":1,"bytes":40},{"name":"b","messages":1,"bytes":40}]}}"#)
        #expect(asked == 3)
    }

    @Test("accepts every kind of value in the document and in variables, and passes JSON on byte for byte")
    func values() {
        func published(_ query: String, _ variables: String = "{}") -> Command.Publish? {
            var found: Command.Publish?
            _ = graphQL(query, variables: variables) { command in
                if case .publish(let publish) = command { found = publish }
                return .refused(.rateLimited)
            }
            return found
        }
        let literal =
            #"mutation { publish(topic: "t", message: {a: [1, -2.50e3, "x\n\u00e9", null, true, RED], b: {}}) { id } }"#
        #expect(
            published(literal).map { String(decoding: $0.payload, as: UTF8.self) }
                == #"{"a":[1,-2.50e3,"x\né",null,true,"RED"],"b":{}}"#)
        let block =
            "mutation { publish(topic: \"t\", message: \"\"\"\n    one\n      two \\\"\"\"\n\n    \"\"\") { id } }"
        #expect(published(block).map { String(decoding: $0.payload, as: UTF8.self) } == #""one\n  two \"\"\"""#)
        let variable = "mutation ($m: JSON!, $k: String) { publish(topic: \"t\", message: $m, key: $k, ttl: 7) { id } }"
        let raw = published(variable, #"{"m": { "b" : 1.50, "a":"\u00e9" }, "k": null}"#)
        #expect(raw.map { String(decoding: $0.payload, as: UTF8.self) } == #"{ "b" : 1.50, "a":"\u00e9" }"#)
        #expect(raw?.key == nil && raw?.timeToLive == .milliseconds(7) && raw?.acknowledgement == .accepted)
        let inside = published(
            "mutation ($n: Int) { publish(topic: \"t\", message: {n: $n}, ack: STORED, event: \"e\") { id } }",
            #"{"n": 3}"#)
        #expect(inside.map { String(decoding: $0.payload, as: UTF8.self) } == #"{"n":3}"#)
        #expect(inside?.acknowledgement == .stored && inside?.event == "e")
        let alone = published("mutation ($n: Int!) { publish(topic: \"t\", message: $n) { id } }", #"{"n": 3}"#)
        #expect(alone.map { String(decoding: $0.payload, as: UTF8.self) } == "3")
        let long = published(
            "mutation ($n: Long) { publish(topic: \"t\", message: {n: $n}) { id } }", #"{"n": "+05"}"#)
        #expect(long.map { String(decoding: $0.payload, as: UTF8.self) } == #"{"n":5}"#)
    }

    @Test("reports a refused field with its path, location and code, and returns the other fields", arguments: refusals)
    func refused(refusal: Refusal) {
        let said = graphQL("{\n  a: topic(name: \"x\") { name }\n  topics { name }\n}") { command in
            if case .describeTopic = command { .refused(refusal) } else { topics(command) }
        }
        let sentence = refusal.sentence.replacing("\"", with: "\\\"")
        #expect(
            said == #"{"data":{"a":null,"topics":[{"name":"a"},{"name":"b"}]},"errors":[{"message":"\#(sentence)","#
                + #""locations":[{"line":2,"column":3}],"path":["a"],"extensions":{"code":"\#(refusal.code)"}}]}"#)
    }

    @Test("replaces the nearest nullable parent of a missing value by null")
    func nulls() {
        let said = graphQL("{ topics { name messages } }") { command in
            if case .describeTopic = command { .refused(.rateLimited) } else { topics(command) }
        }
        #expect(said.hasPrefix(#"{"data":null,"errors":[{"message":"too many messages: slow down""#))
        #expect(said.contains(#""path":["topics",1,"messages"]"#))
    }

    @Test(
        "is refused with the error's location if it is invalid",
        arguments: [
            ("", "Syntax Error: expected an operation"), ("{", "Syntax Error: expected a field"),
            ("{ a(", "Syntax Error: expected an argument's name"), ("{ topics { name } } }", "Syntax Error"),
            ("{ topics(limit: 01) { name } }", "cannot have leading zeros"),
            ("{ topics(filter: \"a) { name } }", "unterminated string"),
            ("{ topics(filter: \"\\x\") { name } }", "is not an escape sequence"),
            ("query { ...F } fragment F on Query { ...F }", "within itself"),
            ("{ nothing }", "Cannot query field \"nothing\" on type \"Query\"."),
            ("{ topics }", "must have a selection of subfields"),
            ("{ topics { name } topics }", "must have a selection of subfields"),
            ("{ cluster { name { x } } }", "must not have a selection"),
            ("{ topics(colour: 1) { name } }", "Unknown argument \"colour\""),
            ("{ topic { name } }", "is required, but it was not provided"),
            ("{ topics(limit: \"x\") { name } }", "Int cannot represent"),
            ("{ topics(limit: 3000000000) { name } }", "Int cannot represent"),
            ("query ($a: Int) { topics { name } }", "\"$a\" is never used"),
            ("{ topics(limit: $a) { name } }", "\"$a\" is not defined"),
            ("query ($a: String) { topics(limit: $a) { name } }", "used in position expecting type"),
            ("query ($a: Topic) { topics(limit: $a) { name } }", "cannot be non-input type"),
            ("query ($a: What) { topics(limit: $a) { name } }", "Unknown type \"What\""),
            ("{ ...F }", "Unknown fragment \"F\""),
            ("{ __typename } fragment F on Query { __typename }", "is never used"),
            ("{ ... on Topic { name } }", "can never be of type"), ("{ topics @what { name } }", "Unknown directive"),
            ("{ topics @skip { name } }", "is required"),
            ("query A { __typename } query A { __typename }", "only one operation named"),
            ("{ __typename } query A { __typename }", "must be the only defined operation"),
            ("{ a: topic(name: \"x\") { name } a: topic(name: \"y\") { name } }", "conflict"),
            ("subscription { metricUpdated { cpu } messages(topic: \"t\") { id } }", "only one top level field"),
            ("mutation { createTopic(name: \"t\", kind: CIRCLE) { name } }", "does not exist in \"TopicKind\""),
            ("mutation { createTopic(name: \"t\", retention: {years: 1}) { name } }", "is not defined by type"),
        ])
    func invalid(query: String, words: String) {
        let said = graphQL(query)
        #expect(said.hasPrefix(#"{"errors":[{"message":""#), "\(said)")
        #expect(said.replacing("\\\"", with: "\"").contains(words), "\(said)")
    }

    @Test("is refused if a variable is missing or invalid")
    func variables() {
        let query = "query ($n: String!) { topic(name: $n) { name } }"
        #expect(graphQL(query).contains("was not provided"))
        #expect(graphQL(query, variables: #"{"n": null}"#).contains("not to be null"))
        #expect(graphQL(query, variables: #"{"n": 7}"#).contains("String cannot represent 7"))
        #expect(graphQL(query, variables: #"{"n": "x"}"#, topics).contains(#""name":"x""#))
        #expect(graphQL(query, variables: "[]").contains(#"\"variables\" must be an object"#))
    }

    @Test("is refused if it exceeds the limits for depth or complexity, however it is written")
    func limits() {
        var limits = GraphQLLimits()
        limits.depth = 3
        let deep = "{ __schema { types { fields { name } } } }"
        #expect(graphQL(deep, limits: limits).contains("deeper than 3 levels"))
        limits.depth = 4
        #expect(graphQL(deep, limits: limits).hasPrefix(#"{"data":{"__schema""#))
        limits.complexity = 1_011
        #expect(graphQL("{ topics(limit: 1001) { name } }", limits: limits, topics).hasPrefix(#"{"data""#))
        #expect(graphQL("{ topics(limit: 1002) { name } }", limits: limits, topics).contains("QUERY_TOO_COMPLEX"))
        let variable = "query ($n: Int) { topics(limit: $n) { name } }"
        #expect(graphQL(variable, variables: #"{"n": 2000}"#, limits: limits).contains("QUERY_TOO_COMPLEX"))
        #expect(graphQL("{ topics(limit: 100) { messages } }", limits: limits, topics).hasPrefix(#"{"data""#))
        // Each fragment doubles the number of fields. They are refused before they are expanded.
        let bomb = (0..<30).map {
            "fragment F\($0) on __Type { a: ofType { ...F\($0 + 1) } b: ofType { ...F\($0 + 1) } }"
        }
        let query = "{ __type(name: \"Topic\") { ...F0 } } \(bomb.joined()) fragment F30 on __Type { name }"
        #expect(graphQL(query).contains("QUERY_TOO_COMPLEX"))
        #expect(graphQL(String(repeating: "{a", count: 100)).contains("nests deeper"))
        // Each page of history can have a megabyte, and all pages are in memory at once.
        let pages = (0..<50).map { "a\($0): history(topic: \"t\", last: 1) { cursor }" }
        #expect(graphQL("{ \(pages.joined(separator: " ")) }").contains("QUERY_TOO_COMPLEX"))
        limits.resultBytes = 100
        #expect(graphQL("{ __schema { types { name } } }", limits: limits).contains("RESULT_TOO_LARGE"))
    }

    @Test("can introspect the whole schema, including wrapped types and defaults")
    func introspection() {
        let said = graphQL(
            #"{ __type(name: "Query") { kind fields { name args { name defaultValue } type { kind ofType { kind ofType { name } } } } } }"#
        )
        #expect(
            said.hasPrefix(
                #"{"data":{"__type":{"kind":"OBJECT","fields":[{"name":"topics","args":[{"name":"filter","defaultValue":null},"#
                    + #"{"name":"limit","defaultValue":"100"},{"name":"after","defaultValue":null}],"#
                    + #""type":{"kind":"NON_NULL","ofType":{"kind":"LIST","ofType":{"name":null}}}}"#), "\(said)")
        #expect(graphQL(#"{ __type(name: "Nothing") { name } }"#) == #"{"data":{"__type":null}}"#)
        #expect(
            graphQL("{ __schema { queryType { name } subscriptionType { name } directives { name } } }")
                == #"{"data":{"__schema":{"queryType":{"name":"Query"},"subscriptionType":{"name":"Subscription"},"directives":[{"name":"skip"},{"name":"include"}]}}}"#
        )
    }

    @Test("reports an error for a field whose reply belongs to another command")
    func mistakenReplies() {
        let place = Receipt(partition: partition, offset: 1, time: time, sequence: 1, isRepeat: false)
        // Each field with its matching reply.
        let fields: [(text: String, reply: Reply)] = [
            ("{ topics { name } }", .topics([definition("a")], more: false)),
            (#"{ topic(name: "a") { name } }"#, description("a")),
            (#"{ history(topic: "a") { more } }"#, .history(name("a"), TopicPage())),
            ("{ cluster { name } }", .cluster(report.cluster)), ("{ metrics { node } }", .figures(report)),
            (#"mutation { publish(topic: "a", message: 1) { id } }"#, .published(name("a"), place, .accepted)),
            (#"mutation { createTopic(name: "a") { name } }"#, .topicCreated(definition("a"))),
            (#"mutation { destroyTopic(name: "a") }"#, .topicDestroyed(name("a"))),
        ]
        for (index, field) in fields.enumerated() {
            for (other, reply) in (fields.map(\.reply) + [.pong]).enumerated() {
                let said = graphQL(field.text) { _ in reply }
                #expect(said.contains("INTERNAL_ERROR") == (other != index), "\(field.text): \(said)")
            }
        }
    }

    @Test("reports an error only for the field whose reply is missing")
    func missingReplies() throws {
        var call = try GraphQLCall(
            body: Array(#"{"query":"mutation { a: destroyTopic(name: \"a\") b: destroyTopic(name: \"b\") }"}"#.utf8),
            limits: GraphQLLimits())
        guard case .needs = call.advance() else {
            Issue.record("both are asked")
            return
        }
        call.addReplies([.topicDestroyed(name("a"))])
        guard case .done(let response) = call.advance() else {
            Issue.record("nothing more is asked")
            return
        }
        let said = String(decoding: response, as: UTF8.self)
        #expect(said.hasPrefix(#"{"data":{"a":"a","b":null},"errors":["#))
        #expect(said.contains(#""path":["b"],"extensions":{"code":"INTERNAL_ERROR"}"#))
    }

    @Test("never crashes the program")
    func garbage() {
        var random = RandomSource(seed: 7)
        let seeds = [
            "query Q($a: Int! = 1) { a: topics(limit: $a) { ...F } } fragment F on Topic { name }",
            "mutation { publish(topic: \"t\", message: {a: [\"\"\"x\"\"\", 1.5e3, null]}) { id ... @include(if: false) { ack } } }",
            "{ __schema { types { fields { type { ofType { name } } } } } topics { messages } history(topic: \"a\") { more } }",
        ].map { Array($0.utf8) }
        var accepted = 0
        for round in 0..<3_000 {
            var bytes = seeds[round % seeds.count]
            for _ in 0..<Int.random(in: 0...4, using: &random) {
                let place = Int.random(in: 0..<bytes.count, using: &random)
                switch Int.random(in: 0..<3, using: &random) {
                case 0: bytes[place] = UInt8.random(in: 0x09...0x7E, using: &random)
                case 1: bytes.remove(at: place)
                default: bytes.insert(contentsOf: bytes[place..<min(bytes.count, place + 7)], at: place)
                }
            }
            if bytes.withUnsafeBytes({ fuzzGraphQL($0) }) { accepted += 1 }
        }
        #expect(accepted > 100, "most of what is tried should reach beyond the parser")
    }
}
