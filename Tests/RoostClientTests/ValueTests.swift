import Foundation
import RoostClient
import Testing

@Suite("A JSON value")
struct JSONValueTests {
    private struct Order: Codable, Equatable, Sendable {
        var n: Int
        var at: Date
        var more: JSONValue
    }

    @Test("is decoded as it was encoded, including times and nested values")
    func roundTrip() throws {
        let order = Order(n: .max, at: Date(timeIntervalSince1970: 1), more: ["a": [1, 2.5, nil, true, "ä\n"]])
        let value = try JSONValue(encoding: order)
        #expect(value["at"] == "1970-01-01T00:00:01Z")
        #expect(try value.decode(Order.self) == order)
    }

    @Test("is refused if it is nested too deeply for a node")
    func depth() throws {
        func nested(_ levels: Int) -> String {
            String(repeating: "[", count: levels) + String(repeating: "]", count: levels)
        }
        _ = try JSONValue(parsing: nested(62))
        #expect(throws: RoostError.self) { try JSONValue(parsing: nested(63)) }
    }

    @Test("is refused if it cannot be encoded")
    func infinity() {
        #expect(throws: RoostError.self) { try JSONValue(encoding: Double.infinity) }
    }
}

@Suite("A cursor")
struct CursorTests {
    @Test("can be parsed from its text, and from the short form of other protocols")
    func text() throws {
        for text in [#"{"p.1":4}"#, "p.1:4,q.1:7"] {
            let cursor = try #require(Cursor(text))
            #expect(Cursor(cursor.description) == cursor)
        }
        #expect(Cursor("") == nil && Cursor("no cursor") == nil)
    }
}

@Suite("A subscription's inbox")
struct InboxTests {
    private func event(_ offset: Int) throws -> Event {
        let text = #"{"topic":"t","event":"e","partition":"p.1","offset":\#(offset),"data":\#(offset)}"#
        return try #require(Event(JSONValue(parsing: text).view))
    }

    private func inbox(_ unpause: @escaping @Sendable () -> Void = {}) -> Inbox {
        Inbox(gaps: AsyncStream.makeStream(of: Gap.self).continuation, unpause: unpause)
    }

    @Test("reports the position of the reader, not of waiting messages")
    func cursor() async throws {
        let inbox = inbox()
        _ = inbox.put(.advanced(["t": ["p.1": 4]]))
        _ = inbox.put(try event(5))
        _ = inbox.put(.advanced(["t": ["p.1": 9]]))
        _ = inbox.put(try event(10))
        #expect(inbox.cursors == ["t": ["p.1": 4]])
        #expect(try await inbox.next()?.offset == 5)
        #expect(inbox.cursors == ["t": ["p.1": 5]])
        #expect(try await inbox.next()?.offset == 10)
        #expect(inbox.cursors == ["t": ["p.1": 10]])
    }

    @Test("pauses the node when it is full, and continues when half is read")
    func pause() async throws {
        let (unpaused, continuation) = AsyncStream.makeStream(of: Void.self)
        let inbox = inbox { continuation.finish() }
        for offset in 1..<Inbox.messageLimit { #expect(try !inbox.put(event(offset))) }
        #expect(try inbox.put(event(Inbox.messageLimit)))
        for _ in 0...Inbox.messageLimit / 2 { _ = try await inbox.next() }
        for await _ in unpaused {}
    }

    @Test("pauses the node when it is full of position changes, and continues when they are applied")
    func movements() async throws {
        try await confirmation { unpaused in
            let inbox = inbox { unpaused() }
            _ = inbox.put(try event(1))
            let limit = UInt64(Inbox.messageLimit)
            let pauses = (2...limit).filter { inbox.put(.advanced(["t": ["p.1": $0]])) }
            #expect(pauses == [limit])
            _ = try await inbox.next()
            let reading = Task { try await inbox.next() }
            reading.cancel()
            _ = try await reading.value
            #expect(inbox.cursors == ["t": ["p.1": limit]])
        }
    }

    @Test("delivers waiting messages before an error, and drops them if the caller ends it")
    func end() async throws {
        let failed = inbox()
        _ = failed.put(try event(1))
        failed.end(RoostError(.topicNotFound, ""))
        #expect(try await failed.next()?.offset == 1)
        await #expect(throws: RoostError(.topicNotFound, "")) { try await failed.next() }
        let ended = inbox()
        _ = ended.put(try event(1))
        ended.end(nil)
        #expect(try await ended.next() == nil)
    }

    @Test("releases a reader whose task is cancelled")
    func cancellation() async throws {
        let inbox = inbox()
        let reading = Task { try await inbox.next() }
        reading.cancel()
        #expect(try await reading.value == nil)
    }
}

@Suite("A topic's filter")
struct WildcardTests {
    @Test("matches levels, and no system topics unless it names them")
    func matches() {
        #expect(
            topicMatches("a/+", "a/b") && topicMatches("a/#", "a/b/c") && topicMatches("#", "a")
                && topicMatches("a", "a"))
        #expect(!topicMatches("a/+", "a/b/c") && !topicMatches("#", "$dead/a") && !topicMatches("a", "b"))
        #expect(topicMatches("$dead/#", "$dead/a"))
    }
}

@Suite("A node's address")
struct AddressTests {
    @Test(
        "is refused with what would be right",
        arguments: [
            ("localhost:6336", #"write "ws://localhost:6336""#), ("example.com", #"write "ws://example.com""#),
            ("ftp://a", #"begins with "ftp://""#), ("ws://", "not an address"), ("", "is missing"),
        ])
    func mistakes(address: String, message: String) {
        let error = #expect(throws: RoostError.self) { try NodeURL(address) }
        #expect(error?.code == .invalidMessage && error?.message.contains(message) == true)
    }
}

@Suite("A client whose function returns no token")
struct TokenProviderTests {
    struct LoginIsDown: Error, CustomStringConvertible {
        let description = "the login is down"
    }

    @Test("fails waiting calls with the reason, and calls the function again")
    func failure() async throws {
        var options = RoostClient.Options()
        options.token = .provider { throw LoginIsDown() }
        // Other tests can occupy all threads for many minutes, while the timeout runs.
        options.timeout = .seconds(86_400)
        // There is no node at this address. Without a token, the client does not try to connect.
        let roost = try RoostClient(nodes: ["ws://127.0.0.1:9"], options: options)
        for _ in 0..<2 {
            let error = await #expect(throws: RoostError.self) { try await roost.ping() }
            #expect(error?.code == .authFailed && error?.message.hasSuffix("failed: the login is down") == true)
        }
        await roost.close()
    }
}
