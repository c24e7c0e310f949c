import Broker
import Dialects
import Model
import Testing

@Suite("GraphQL over WebSocket")
struct GraphQLTranscriptTests {
    private let subscription =
        #"{"id":"1","type":"subscribe","payload":{"query":"subscription { messages(topic: \"chat\") { data offset } }"}}"#

    @Test("closes the connection with 4406 if the client did not request the subprotocol")
    func subprotocol() {
        #expect(
            GraphQLBench(subprotocol: nil).open()
                == ["close 4406 Subprotocol not acceptable: use graphql-transport-ws"])
        #expect(DialectTable.endpoint(atPath: "/graphql/ws", query: "")?.subprotocols == ["graphql-transport-ws"])
    }

    @Test("acknowledges the first initialisation, and closes the connection at the second")
    func initialisation() {
        let bench = GraphQLBench()
        #expect(bench.open() == ["wake after 3 s"])
        #expect(bench.send(#"{"type":"connection_init","payload":{}}"#) == [#"{"type":"connection_ack"}"#])
        #expect(bench.wake() == [])
        #expect(bench.send(#"{"type":"connection_init"}"#) == ["close 4429 Too many initialisation requests"])
    }

    @Test("closes the connection with 4408 if the client does not initialise it")
    func late() {
        let bench = GraphQLBench()
        _ = bench.open()
        #expect(bench.wake() == ["close 4408 Connection initialisation timeout"])
    }

    @Test(
        "accepts a valid token in either spelling, and closes the connection with 4403 for an invalid one",
        arguments: ["authorization", "Authorization"])
    func tokens(key: String) {
        for good in [true, false] {
            let bench = GraphQLBench()
            _ = bench.open(unauthenticated: true)
            #expect(bench.send(#"{"type":"connection_init","payload":{"\#(key)":"Bearer abc"}}"#) == [])
            guard case .authenticate("abc")? = bench.requests.first?.request.command else {
                Issue.record("no token was verified")
                return
            }
            #expect(bench.send(subscription) == ["close 4401 Unauthorized"])
            let reply: Reply =
                good
                ? .authenticated(Principal(user: "alice", roles: ["user"])) : .refused(.authenticationFailed("bad"))
            let expected =
                good ? #"{"type":"connection_ack"}"# : "close 4403 Forbidden: authentication failed: bad"
            #expect(bench.answer(reply) == [expected])
        }
    }

    @Test("closes the connection with 4403 if a required token is missing, and with 4401 after an early subscribe")
    func unauthenticated() {
        let bench = GraphQLBench()
        _ = bench.open(unauthenticated: true)
        #expect(
            bench.send(#"{"type":"connection_init"}"#) == [#"close 4403 Forbidden: send a token as "authorization""#])
        let other = GraphQLBench()
        _ = other.open()
        #expect(other.send(subscription) == ["close 4401 Unauthorized"])
    }

    @Test(
        "closes the connection with 4400 after an invalid message",
        arguments: [
            "nonsense", "[]", #"{"id":"1"}"#, #"{"type":1}"#, #"{"type":"start","id":"1"}"#,
            #"{"type":"subscribe","payload":{"query":"{__typename}"}}"#, #"{"type":"subscribe","id":"1"}"#,
            #"{"type":"subscribe","id":"","payload":{"query":"{__typename}"}}"#,
            #"{"type":"subscribe","id":"1","payload":{}}"#, #"{"type":"subscribe","id":"1","payload":[]}"#,
            #"{"type":"complete"}"#,
        ])
    func malformed(text: String) {
        let said = GraphQLBench().initialised().send(text)
        #expect(said.count == 1 && said[0].hasPrefix("close 4400 "), "\(said)")
        #expect(said[0].utf8.count <= 11 + 123, "a close frame's reason has at most 123 bytes")
    }

    @Test("answers a ping with its payload, and ignores a pong")
    func pings() {
        let bench = GraphQLBench().initialised()
        #expect(bench.send(#"{"type":"ping","payload":{"a": 1}}"#) == [])
        #expect(bench.answer(.pong) == [#"{"type":"pong","payload":{"a": 1}}"#])
        _ = bench.send(#"{"type":"ping"}"#)
        #expect(bench.answer(.pong) == [#"{"type":"pong"}"#])
        #expect(bench.send(#"{"type":"pong"}"#) == [])
    }

    @Test("subscribes to a topic, delivers messages byte for byte, and stops when the client completes")
    func following() throws {
        let bench = GraphQLBench().initialised()
        #expect(bench.send(subscription) == [])
        let (branch, request) = try #require(bench.requests.first)
        guard case .subscribe(let subscribe) = request.command else {
            Issue.record("no topic is followed")
            return
        }
        #expect(subscribe.filters == [filter("chat")])
        #expect(
            bench.answer(.subscribed(filter("chat"), cursors: [(name("chat"), Cursor())], recovered: true, missed: 0))
                == [])
        let form = try #require(branch.flatMap { bench.forms[$0] })
        #expect(
            String(decoding: form.text(of: message(#"{ "b":1.50 }"#)), as: UTF8.self)
                == #"{"id":"1","type":"next","payload":{"data":{"messages":{"data":{ "b":1.50 },"offset":7}}}}"#)
        #expect(bench.send(subscription) == ["close 4409 Subscriber for 1 already exists"])
        #expect(bench.send(#"{"type":"complete","id":"1"}"#) == ["end 1"])
        #expect(bench.send(#"{"type":"complete","id":"1"}"#) == [])
        #expect(bench.send(subscription) == [])
    }

    @Test("encodes an event once for equal subscriptions with different ids")
    func sharing() {
        let bench = GraphQLBench().initialised()
        _ = bench.send(subscription)
        _ = bench.send(subscription.replacing(#""id":"1""#, with: #""id":"2""#))
        _ = bench.send(subscription.replacing("offset", with: "event").replacing(#""id":"1""#, with: #""id":"3""#))
        let forms = (1...3).compactMap { bench.forms[BranchID(rawValue: $0)] }
        #expect(forms.count == 3)
        #expect(forms[0].body == forms[1].body && forms[0] != forms[1])
        #expect(forms[0].body != forms[2].body)
    }

    @Test("reports lost messages as errors, and positions only if the client wants them")
    func notices() {
        let bench = GraphQLBench().initialised()
        _ = bench.send(subscription)
        let branch = BranchID(rawValue: 1)
        #expect(bench.notify(.cursor(name("chat"), Cursor([partition: 6])), branch) == [])
        #expect(
            bench.notify(.gap(name("chat"), Gap(partition: partition, from: 2, to: 5, reason: .overrun)), branch) == [
                #"{"id":"1","type":"next","payload":{"data":{"messages":null},"errors":[{"message":"#
                    + #""messages 2 to 5 of partition AAAAAAAAAAEAAAAAAAAAAg.1 are lost","locations":[{"line":1,"column":16}],"#
                    + #""path":["messages"],"extensions":{"code":"GAP","topic":"chat","#
                    + #""partition":"AAAAAAAAAAEAAAAAAAAAAg.1","from":2,"to":5,"reason":"overrun"}}]}}"#
            ])
        _ = bench.send(
            #"{"id":"2","type":"subscribe","payload":{"query":"subscription { messages(topic: \"chat\", notices: true) { id } }"}}"#
        )
        #expect(
            bench.notify(.cursor(name("chat"), Cursor([partition: 6])), BranchID(rawValue: 2)) == [
                #"{"id":"2","type":"next","payload":{"data":{"messages":null},"extensions":{"cursor":"#
                    + #"{"chat":{"AAAAAAAAAAEAAAAAAAAAAg.1":6}}}}}"#
            ])
    }

    @Test("ends a subscription with an error if it is refused or its topic is deleted", arguments: refusals)
    func failing(refusal: Refusal) {
        let expected = [
            "end 1",
            #"{"id":"1","type":"error","payload":[{"message":"\#(refusal.sentence.replacing("\"", with: "\\\""))","#
                + #""locations":[{"line":1,"column":16}],"path":["messages"],"extensions":{"code":"\#(refusal.code)"}}]}"#,
        ]
        let bench = GraphQLBench().initialised()
        _ = bench.send(subscription)
        #expect(bench.answer(.refused(refusal)) == expected)
        let other = GraphQLBench().initialised()
        _ = other.send(subscription)
        #expect(other.notify(.subscriptionEnded(name("chat"), refusal), BranchID(rawValue: 1)) == expected)
    }

    @Test("sends the selected metrics to a metricUpdated subscription")
    func figures() {
        let bench = GraphQLBench().initialised()
        _ = bench.send(
            #"{"id":"sub-001","type":"subscribe","payload":{"query":"subscription { metricUpdated { cpu memory } }"}}"#)
        guard case .followFigures? = bench.requests.first?.request.command else {
            Issue.record("no figures are followed")
            return
        }
        #expect(bench.answer(.followingFigures) == [])
        #expect(
            bench.notify(.figures(report), BranchID(rawValue: 1)) == [
                #"{"id":"sub-001","type":"next","payload":{"data":{"metricUpdated":{"cpu":45.2,"memory":1024000000}}}}"#
            ])
    }

    @Test("executes and completes a query, and answers an invalid one with an error")
    func queries() {
        let bench = GraphQLBench().initialised()
        #expect(
            bench.send(#"{"id":"q","type":"subscribe","payload":{"query":"{ topic(name: \"chat\") { messages } }"}}"#)
                == [])
        #expect(
            bench.answer(description("chat")) == [
                #"{"id":"q","type":"next","payload":{"data":{"topic":{"messages":3}}}}"#,
                #"{"id":"q","type":"complete"}"#,
            ])
        #expect(
            bench.send(#"{"id":"q","type":"subscribe","payload":{"query":"{ topics { colour } }"}}"#) == [
                #"{"id":"q","type":"error","payload":[{"message":"Cannot query field \"colour\" on type \"Topic\".","#
                    + #""locations":[{"line":1,"column":12}],"extensions":{"code":"GRAPHQL_VALIDATION_FAILED"}}]}"#
            ])
    }

    @Test("sends a ping if the token expires soon or the client exceeds its rate limit")
    func warnings() {
        let bench = GraphQLBench().initialised()
        #expect(
            bench.notify(.tokenExpiring(time.wall)) == [
                #"{"type":"ping","payload":{"code":"AUTH_EXPIRING","message":"the token expires soon","#
                    + #""expires_at":"2026-01-31T12:00:00.250Z"}}"#
            ])
        #expect(
            bench.notify(.refused(.rateLimited)) == [
                #"{"type":"ping","payload":{"code":"RATE_LIMIT_EXCEEDED","message":"too many messages: slow down"}}"#
            ])
    }

    @Test("allows at most 100 operations at once")
    func bound() {
        let bench = GraphQLBench().initialised()
        for index in 0..<BranchID.limit {
            #expect(bench.send(subscription.replacing(#""id":"1""#, with: #""id":"\#(index)""#)) == [])
        }
        let said = bench.send(subscription.replacing(#""id":"1""#, with: #""id":"more""#))
        #expect(said.count == 1 && said[0].contains(#""code":"CONNECTION_LIMIT""#))
    }

    @Test(
        "allows at most 8 subscriptions to the same presence events or metrics",
        arguments: [#"presence(topic: \"chat\") { count }"#, "metricUpdated { cpu }"])
    func duplicates(field: String) {
        let bench = GraphQLBench().initialised()
        func subscribe(_ id: Int) -> [String] {
            bench.send(#"{"id":"\#(id)","type":"subscribe","payload":{"query":"subscription { \#(field) }"}}"#)
        }
        for id in 1...8 { #expect(subscribe(id) == []) }
        let said = subscribe(9)
        #expect(said.count == 1 && said[0].contains(#""code":"CONNECTION_LIMIT""#))
        _ = bench.send(#"{"id":"1","type":"complete"}"#)
        #expect(subscribe(9) == [])
    }

    @Test("reports a topic's members and their changes, but none of its messages")
    func presence() throws {
        let bench = GraphQLBench().initialised()
        let query =
            #"subscription { presence(topic: \"chat\") { event count member { user state } members { user node since } } }"#
        _ = bench.send(#"{"id":"w","type":"subscribe","payload":{"query":"\#(query)"}}"#)
        guard case .subscribe(let subscribe)? = bench.requests.first?.request.command else {
            Issue.record("nothing is followed")
            return
        }
        #expect(subscribe.presence == .observer && subscribe.conditions == [.anyEvent([])])
        #expect(bench.answer(.subscribed(filter("chat"), cursors: [], recovered: true, missed: 0)) == [])
        guard case .presence? = bench.requests.first?.request.command else {
            Issue.record("nobody asks who is there")
            return
        }
        let entry = PresenceEntry(user: "bob", since: time.wall)
        let list = PresenceList(members: [PresenceList.Member(node: "n", connection: "s2", entry: entry)], count: 1)
        #expect(
            bench.answer(.presence(name("chat"), list)) == [
                #"{"id":"w","type":"next","payload":{"data":{"presence":{"event":"LIST","count":1,"member":null,"#
                    + #""members":[{"user":"bob","node":"n","since":"2026-01-31T12:00:00.250Z"}]}}}}"#
            ])
        let branch = BranchID(rawValue: 1)
        let key = PresenceKey(.member, in: name("chat"), connection: "s2")
        let said = PresenceEntry(user: "bob", since: time.wall, state: Array("[1]".utf8))
        #expect(
            bench.notify(.presence(PresenceEvent(.updated, key, said, node: "n", count: 1)), branch) == [
                #"{"id":"w","type":"next","payload":{"data":{"presence":{"event":"UPDATE","count":1,"#
                    + #""member":{"user":"bob","state":[1]},"members":null}}}}"#
            ])
        #expect(
            bench.notify(.presenceCount(name("chat"), 300), branch).first?.contains(#""event":"COUNT","count":300"#)
                == true)
        #expect(
            bench.notify(.gap(name("chat"), Gap(partition: partition, from: 2, to: 5, reason: .overrun)), branch) == [])
    }

    @Test("merges the repeated fields of a subscription once, and not for every object")
    func repeatedFields() {
        let bench = GraphQLBench().initialised()
        let fields = String(repeating: "user ", count: 90) + "... { node } since @skip(if: true)"
        let query = #"subscription { presence(topic: \"chat\") { members { \#(fields) } } }"#
        _ = bench.send(#"{"id":"w","type":"subscribe","payload":{"query":"\#(query)"}}"#)
        _ = bench.answer(.subscribed(filter("chat"), cursors: [], recovered: true, missed: 0))
        // Visiting every repetition for every member would exceed the limit of 100,000 visited fields.
        let entry = PresenceEntry(user: "bob", since: time.wall)
        let members = (0..<2_000).map { PresenceList.Member(node: "n", connection: "s\($0)", entry: entry) }
        let said = bench.answer(.presence(name("chat"), PresenceList(members: members, count: members.count)))
        let expected = repeatElement(#"{"user":"bob","node":"n"}"#, count: members.count).joined(separator: ",")
        let isComplete =
            said == [#"{"id":"w","type":"next","payload":{"data":{"presence":{"members":[\#(expected)]}}}}"#]
        #expect(isComplete)
    }
}
