import Broker
import Dialects
import JSON
import Model
import Testing

/// Opens an event stream with these query parameters. The test supplies the shard's replies.
private func stream(
    _ items: [String: String] = [:], lastEventID: String? = nil
) -> Result<EventStreamConversation, Refusal> {
    guard let open = DialectTable.stream(forPath: "/events") else { preconditionFailure("/events is an endpoint") }
    let request = StreamRequest(
        query: { items[$0] }, lastEventID: lastEventID, time: WallTime(milliseconds: 1_769_860_700_000),
        retryAfter: .milliseconds(1_234))
    return open(ConversationContext(node: "node-a", cluster: "roost") { time.wall }, request)
        .map { $0 as! EventStreamConversation }
}

private func text(_ bytes: [UInt8]) -> String { String(decoding: bytes, as: UTF8.self) }

/// Returns the value of the last `id:` line.
private func id(in text: String) -> String? {
    text.split(separator: "\n").last { $0.hasPrefix("id: ") }.map { String($0.dropFirst(4)) }
}

extension EventStreamConversation {
    /// Confirms all subscriptions, and returns the resulting id.
    fileprivate func live(_ cursors: [(topic: TopicName, cursor: Cursor)]) -> String? {
        var said = ""
        for request in initialRequests() {
            guard case .subscribe(let subscribe) = request.command else { continue }
            let found = cursors.filter { subscribe.filters[0].matches($0.topic) }
            let reply = Reply.subscribed(subscribe.filters[0], cursors: found, recovered: true, missed: 0)
            for bytes in encode(reply, to: request.reference) { said += text(bytes) }
        }
        return id(in: said)
    }
}

@Suite("A stream of Server-Sent Events")
struct EventStreamTests {
    private let event =
        #"{"type":"event","topic":"chat","event":"new-message","source":"s1","data":7,"#
        + #""id":"AAAAAAAAAAEAAAAAAAAAAgGcE-ye-gAA","partition":"AAAAAAAAAAEAAAAAAAAAAg.1","offset":7,"#
        + #""timestamp":"2026-01-31T12:00:00.250Z"}"#

    @Test("ignores a refused subscription to schedules, unless the client asked for it")
    func schedules() throws {
        for (items, isReported) in [([:], false), (["topics": "$schedules/#"], true)] as [([String: String], Bool)] {
            let stream = try stream(items).get()
            let request = try #require(stream.initialRequests().last)
            let said = stream.encode(
                .refused(.permissionDenied(action: "read", topic: "$schedules")), to: request.reference)
            #expect(said.isEmpty != isReported)
        }
    }

    @Test("makes the client reconnect only if a subscription is refused for the moment")
    func reconnects() throws {
        let stream = try stream().get()
        for request in stream.initialRequests() {
            #expect(stream.needsReconnect(after: .shortOfMemory, of: request.reference))
            #expect(stream.needsReconnect(after: .loopIsBehind, of: request.reference))
            let topicLimit = Refusal.unavailable("the cluster has 9 topics and cannot create more")
            #expect(!stream.needsReconnect(after: topicLimit, of: request.reference))
            #expect(!stream.needsReconnect(after: .topicUnknown(name("none")), of: request.reference))
        }
    }

    @Test("subscribes to every named topic, or to all topics and schedules if none is named")
    func filters() throws {
        let named = try stream(["topics": "a,b/+,a"]).get().initialRequests()
        #expect(named.map(\.reference.method) == ["a", "b/+"])
        #expect(try stream().get().initialRequests().map(\.reference.method) == ["#", "$schedules/#"])
        #expect(try text(stream().get().opening) == "retry: 1234\n\n")
    }

    @Test("refuses an invalid request before the response starts")
    func refusals() throws {
        func refusal(_ items: [String: String], _ lastEventID: String? = nil) -> String? {
            guard case .failure(let refusal) = stream(items, lastEventID: lastEventID) else { return nil }
            #expect(refusal.code == "INVALID_MESSAGE")
            return refusal.sentence
        }
        #expect(refusal(["topics": "a,,b"])?.contains("a topic name is empty") == true)
        #expect(refusal(["topics": "a/#/b"])?.contains("# must be the whole last level") == true)
        let many = (0...100).map { "t\($0)" }.joined(separator: ",")
        #expect(refusal(["topics": many])?.contains("101 topics; it may name at most 100") == true)
        #expect(refusal(["since": "last:0"])?.contains("1 to 1000000") == true)
        #expect(refusal(["since": "yesterday"])?.contains("beginning, last:N or an ISO 8601 time") == true)
        #expect(refusal([:], "17")?.contains("Last-Event-ID") == true)
    }

    @Test("writes the same bytes whether or not it shares the body of an event with other streams")
    func events() throws {
        let some = try stream(["topics": "chat"]).get()
        _ = some.live([(name("chat"), Cursor([partition: 6]))])
        let item = message("7")
        let body = text(some.encoding.encode(item))
        #expect(body == "data: \(event)\n")
        let ending = text(some.ending(of: item))
        #expect(ending.hasPrefix("id: ") && ending.hasSuffix("\n\n") && ending.split(separator: "\n").count == 1)
        let alone = try stream(["topics": "chat"]).get()
        _ = alone.live([(name("chat"), Cursor([partition: 6]))])
        #expect(alone.encode(.event(item)).map(text) == body + ending)
    }

    @Test("keeps a message with line breaks on one data line")
    func lines() throws {
        let some = try stream().get()
        let lines = text(some.encoding.encode(message("{\n\"a\":\r\n1,\r\"b\":2}"))).split(separator: "\n")
        #expect(lines.allSatisfy { $0.hasPrefix("data: ") } && lines.count == 1 && !lines[0].contains("\r"))
        let joined = lines.map { $0.dropFirst(6) }.joined(separator: "\n")
        #expect(try JSONView(parsing: Array(joined.utf8))["data"]?["b"]?.integer == 2)
    }

    @Test("resumes on another node at the position in the id")
    func resumes() throws {
        let some = try stream(["topics": "chat,other"]).get()
        _ = some.live([(name("chat"), Cursor([partition: 6])), (name("other"), Cursor())])
        let seen = try #require(id(in: text(some.ending(of: message("7")))))
        let resumed = try stream(["topics": "chat,other", "since": "beginning"], lastEventID: seen).get()
        guard case .subscribe(let subscribe) = resumed.initialRequests()[0].command,
            case .cursors(let cursors) = subscribe.since
        else {
            Issue.record("the id is not read as cursors")
            return
        }
        #expect(cursors == [name("chat"): Cursor([partition: 7]), name("other"): Cursor()])
    }

    @Test("counts the memory of the client's id, and frees it when it has subscribed")
    func memoryOfStart() throws {
        let topics = (0..<200).map { number in (topic: name("t\(number)"), cursor: Cursor([partition: 1])) }
        let long = try stream().get().live(topics)
        let resumed = try stream(["topics": "chat"], lastEventID: long).get()
        #expect(resumed.heldBytes > 40_000)
        _ = resumed.live([])
        #expect(resumed.heldBytes < 1_000)
    }

    @Test("counts the memory of deep wildcards")
    func memoryOfFilters() throws {
        let deep = try stream(["topics": String(repeating: "a/", count: 120) + "#"]).get()
        #expect(deep.heldBytes > 1_000)
    }

    @Test("moves its id past gaps and skipped messages, and reports gaps as events")
    func gaps() throws {
        let some = try stream(["topics": "chat"]).get()
        let begin = try #require(some.live([(name("chat"), Cursor([partition: 6]))]))
        let cursor = try #require(some.encode(.cursor(name("chat"), Cursor([partition: 9]))).map(text))
        #expect(cursor.hasPrefix("id: ") && !cursor.contains("data:") && id(in: cursor) != begin)
        let gap = Gap(partition: partition, from: 10, to: 12, reason: .expired)
        let told = try #require(some.encode(.gap(name("chat"), gap)).map(text))
        #expect(
            told.hasPrefix(
                #"data: {"type":"gap","topic":"chat","partition":"AAAAAAAAAAEAAAAAAAAAAg.1","from":10,"to":12,"#
                    + #""reason":"expired"}"# + "\nid: "))
        #expect(!told.contains("event:") && id(in: told) != id(in: cursor))
    }

    @Test("names the topic in errors, and says when to reconnect if the node shuts down")
    func notices() throws {
        let some = try stream(["topics": "chat,none"]).get()
        let requests = some.initialRequests()
        let refused = some.encode(.refused(.topicUnknown(name("none"))), to: requests[1].reference)
        #expect(
            refused.map(text) == [
                #"data: {"type":"error","topic":"none","error":"topic \"none\" does not exist: create it first","#
                    + #""code":"TOPIC_NOT_FOUND"}"# + "\n\n"
            ])
        #expect(
            some.encode(.draining(retryAfter: .milliseconds(250), nodes: ["a:1"])).map(text)
                == "retry: 250\n" + #"data: {"type":"drain","data":{"retryAfterMs":250,"nodes":["a:1"]}}"# + "\n\n")
        #expect(
            text(some.closeEvent(code: 1008, reason: "AUTH_EXPIRED: the token has expired"))
                == #"data: {"type":"close","code":1008,"reason":"AUTH_EXPIRED: the token has expired"}"# + "\n\n")
    }

    @Test("keeps its id within 4 KiB, and resumes topics that do not fit from one minute earlier")
    func manyTopics() throws {
        let some = try stream().get()
        let topics = (0..<2_000).map { number in
            (topic: name("sensors/building-\(number)"), cursor: Cursor([partition: UInt64(number + 1)]))
        }
        let long = try #require(some.live(topics))
        #expect(long.utf8.count <= 4_096 && long.utf8.count > 3_600)
        guard case .subscribe(let subscribe) = try stream(lastEventID: long).get().initialRequests()[0].command,
            case .recent(let cursors, let time) = subscribe.since
        else {
            Issue.record("the id does not say that topics are left out")
            return
        }
        #expect(time == WallTime(milliseconds: 1_769_860_700_000 - 60_000))
        // The topics that changed last are kept.
        #expect(cursors.count > 50 && cursors[name("sensors/building-1999")] == Cursor([partition: 2_000]))
        #expect(cursors[name("sensors/building-0")] == nil)
    }

    @Test("does not encode the topics of a wildcard that cannot stay in the id")
    func skippedTopics() throws {
        let topics: [(topic: TopicName, cursor: Cursor)] = (1_000..<3_000).map { number in
            (topic: name("t\(number)"), cursor: Cursor())
        }
        let ofAll: String? = try stream().get().live(topics)
        let ofLast: String? = try stream().get().live(Array(topics.suffix(513)))
        // A topic takes the place of the one that it pushes out, so encoding more topics would change the order.
        #expect(ofAll != nil)
        #expect(ofAll == ofLast)
    }

    @Test("does not encode all positions again when it omits a topic of a run that has ended")
    func endedRuns() throws {
        var topics: [(topic: TopicName, cursor: Cursor)] = []
        var header: [UInt8] = []
        // Only the first two topics are of node 1. Add topics until the flags say that the first one is omitted.
        for number in 1_000..<1_600 where header.isEmpty || header[1] == 0 {
            let origin = Origin(node: NodeID(rawValue: number < 1_002 ? 1 : 2), epoch: Epoch(rawValue: 1))
            let cursor = Cursor([Partition(origin: origin, generation: 1): Cursor.completeOffset])
            topics.append((topic: name("t\(number)"), cursor: cursor))
            let eventID: String = try stream().get().live(topics) ?? ""
            header = base64URLDecode(eventID.utf8) ?? []
        }
        var reader = ByteReader(header)
        _ = try reader.u8()
        let flags = try reader.u8()
        _ = try reader.varint()
        let originCount = try reader.varint()
        let firstNode = try reader.u64()
        #expect(flags == 1)
        #expect(originCount == 2)
        // The newest topic has taken the first position. So a new encoding would list node 2 first.
        #expect(firstNode == 1)
    }

    @Test("resumes a topic whose subscription was not active yet like a topic that does not fit into the id")
    func begun() throws {
        let some = try stream(["topics": "chat,other"]).get()
        let request = some.initialRequests()[0]
        let reply = Reply.subscribed(
            filter("chat"), cursors: [(name("chat"), Cursor([partition: 6]))], recovered: true, missed: 0)
        let early = try #require(id(in: some.encode(reply, to: request.reference).map(text).joined()))
        guard case .subscribe(let subscribe) = try stream(lastEventID: early).get().initialRequests()[0].command,
            case .recent = subscribe.since
        else {
            Issue.record("a topic that was not there yet would be given from its beginning")
            return
        }
    }

    @Test("keeps the client's place in a topic whose subscription is not active yet")
    func pendingTopic() throws {
        let (chat, other) = (Cursor([partition: 6]), Cursor([partition: 3]))
        let first = try stream(["topics": "chat,other"]).get()
        let seen = try #require(first.live([(name("chat"), chat), (name("other"), other)]))
        let second = try stream(["topics": "chat,other"], lastEventID: seen).get()
        let reply = Reply.subscribed(filter("chat"), cursors: [(name("chat"), chat)], recovered: true, missed: 0)
        _ = second.encode(reply, to: second.initialRequests()[0].reference)
        let early = try #require(id(in: text(second.ending(of: message("7")))))
        guard case .subscribe(let subscribe) = try stream(lastEventID: early).get().initialRequests()[0].command,
            case .recent(let cursors, let time) = subscribe.since
        else {
            Issue.record("the id does not say that topics are left out")
            return
        }
        #expect(cursors == [name("chat"): Cursor([partition: 7]), name("other"): other])
        #expect(time == WallTime(milliseconds: 0))
    }

    @Test("removes the old positions of a topic that was deleted and created again")
    func generations() throws {
        let some = try stream(["topics": "chat"]).get()
        _ = some.live([(name("chat"), Cursor([partition: 6]))])
        let next = Partition(origin: partition.origin, generation: 2)
        let told = try #require(some.encode(.cursor(name("chat"), Cursor([next: 3]))).map(text))
        guard case .subscribe(let subscribe) = try stream(lastEventID: id(in: told)).get().initialRequests()[0].command,
            case .cursors(let cursors) = subscribe.since
        else {
            Issue.record("no cursors")
            return
        }
        #expect(cursors == [name("chat"): Cursor([next: 3])])
    }

    @Test("keeps the other positions intact when one position grows or is removed")
    func editedPositions() throws {
        let some = try stream().get()
        let (low, high) = (Cursor([partition: 1]), Cursor([partition: 1_000_000]))
        _ = some.live([(name("a"), low), (name("bb"), low), (name("ccc"), low)])
        _ = some.encode(.subscriptionEnded(name("a"), .topicUnknown(name("a"))))
        let told = try #require(some.encode(.cursor(name("ccc"), high)).map(text))
        guard case .subscribe(let subscribe) = try stream(lastEventID: id(in: told)).get().initialRequests()[0].command,
            case .cursors(let cursors) = subscribe.since
        else {
            Issue.record("no cursors")
            return
        }
        #expect(cursors == [name("bb"): low, name("ccc"): high])
    }
}
