import Broker
import Model
import Runtime
import Testing

@Suite("The presence inbox of a loop that is behind")
struct PresenceInboxTests {
    /// The members of a topic. It makes the events for their changes, as the control plane does.
    private struct Room {
        let topic: TopicName
        private(set) var members: [String: PresenceEntry] = [:]

        init(_ name: String) throws { topic = try TopicName(name) }

        var users: Set<String> { Set(members.values.map(\.user)) }

        var list: PresenceInbox.Item {
            let listed = members.map { PresenceList.Member(node: "a", connection: $0.key, entry: $0.value) }
            return .list(ReadID(rawValue: 1), topic, .success(PresenceList(members: listed, count: listed.count)))
        }

        /// Adds or updates a member. Removes it instead if `user` is nil.
        mutating func change(_ connection: String, user: String?, state: UInt8 = 0) -> PresenceInbox.Item? {
            let (old, before) = (members[connection], users)
            let new = user.map { PresenceEntry(user: $0, since: WallTime(milliseconds: 1), state: [state]) }
            guard let entry = new ?? old else { return nil }
            members[connection] = new
            let what: PresenceEvent.What = new == nil ? .left : (old == nil ? .joined : .updated)
            return .event(
                PresenceEvent(
                    what, PresenceKey(.member, in: topic, connection: connection), entry, node: "a",
                    count: members.count, isNewUser: !users.isSubset(of: before),
                    departedUser: before.subtracting(users).first))
        }
    }

    /// A client that follows a topic's members and users. It checks each event and list against the earlier events.
    private struct Watcher {
        private(set) var members: [String: PresenceEntry] = [:]
        private(set) var users: Set<String> = []

        mutating func apply(_ item: PresenceInbox.Item, of topic: TopicName) throws {
            switch item {
            case .event(let event) where event.key.scope.topic == topic:
                try #require((members[event.key.connection] == nil) == (event.what == .joined))
                members[event.key.connection] = event.what == .left ? nil : event.entry
                try #require(event.count == members.count)
                if let user = event.departedUser {
                    try #require(users.contains(user))
                    users.remove(user)
                }
                if event.isNewUser {
                    try #require(!users.contains(event.entry.user))
                    users.insert(event.entry.user)
                }
            case .list(_, let name, let result) where name == topic:
                let listed = try result.get().members
                try #require(members == Dictionary(uniqueKeysWithValues: listed.map { ($0.connection, $0.entry) }))
                try #require(users == Set(listed.map(\.entry.user)))
            default: break
            }
        }
    }

    private func pausedInbox() -> PresenceInbox {
        var inbox = PresenceInbox()
        _ = inbox.count(notices: 1_000_000, sentIn: .zero)
        return inbox
    }

    private func drain(_ inbox: inout PresenceInbox, atMost limit: Int = .max) -> [PresenceInbox.Item] {
        inbox.endPause()
        var items: [PresenceInbox.Item] = []
        while items.count < limit, let item = inbox.next() { items.append(item) }
        return items
    }

    private func subscribers(_ count: Int, of topic: TopicName) -> PresenceInbox.Item {
        let entry = PresenceEntry(subscribers: count, since: WallTime(milliseconds: 1))
        let key = PresenceKey(.subscribers, in: topic, connection: "0")
        return .event(PresenceEvent(.updated, key, entry, node: "a", count: count))
    }

    @Test("stays short while connections join and leave, and keeps a consistent history", arguments: 1...3)
    func churn(seed: Int) throws {
        var random = RandomSource(seed: UInt64(seed))
        var rooms = [try Room("listed"), try Room("other")]
        var inbox = pausedInbox()
        var delivered: [PresenceInbox.Item] = []
        for step in 0..<30_000 {
            let room = Int.random(in: 0...1, using: &random)
            // New connections and users keep appearing. Each stays for a short time.
            let connection = step / 20 + Int.random(in: 0..<4, using: &random)
            let user = step / 50 + Int.random(in: 0..<3, using: &random)
            let name: String? = Int.random(in: 0..<3, using: &random) == 0 ? nil : "u\(user)"
            let state = UInt8(truncatingIfNeeded: step)
            if let item = rooms[room].change("c\(connection)", user: name, state: state) { inbox.append(item) }
            if let item = rooms[room].change("c\(step / 20 - 1)", user: nil) { inbox.append(item) }
            if step % 997 == 0 { inbox.append(rooms[0].list) }
            if step % 4_999 == 0 { delivered += drain(&inbox, atMost: 50) }
            inbox.compactIfLong(subscribers: [:])
        }
        delivered += drain(&inbox)
        #expect(delivered.count < 5_000)
        for room in rooms {
            var watcher = Watcher()
            for item in delivered { try watcher.apply(item, of: room.topic) }
            #expect(watcher.members == room.members)
            #expect(watcher.users == room.users)
        }
    }

    @Test("keeps the newest subscriber count ahead of the joins, and forgets topics that are empty again")
    func subscriberCounts() throws {
        let (busy, emptied) = (try TopicName("busy"), try TopicName("emptied"))
        var inbox = pausedInbox()
        var room = try Room("busy")
        let join = room.change("c1", user: "ann")
        inbox.append(subscribers(0, of: emptied))
        inbox.append(subscribers(1, of: busy))
        inbox.append(try #require(join))
        for number in 1...2_000 {
            let brief = try TopicName("brief/\(number)")
            for item in [subscribers(1, of: brief), subscribers(number, of: busy), subscribers(0, of: brief)] {
                inbox.append(item)
            }
        }
        inbox.compactIfLong(subscribers: [emptied: 1])
        var events: [String] = []
        for case .event(let event) in drain(&inbox) {
            let topic = event.key.scope.topic.text
            events.append(event.key.scope.kind == .member ? "\(topic) join" : "\(topic) \(event.count)")
        }
        #expect(events == ["emptied 0", "busy 2000", "busy join"])
    }

    @Test("counts the members of waiting lists towards its limit")
    func longLists() throws {
        var room = try Room("room")
        for number in 1...100 { _ = room.change("c\(number)", user: "ann") }
        let list = room.list
        var inbox = pausedInbox()
        // Each list counts as 101, and the limit is 50,000.
        for _ in 0..<495 { inbox.append(list) }
        #expect(inbox.hasRoomForLists)
        inbox.append(list)
        #expect(!inbox.hasRoomForLists)
        _ = drain(&inbox, atMost: 1)
        #expect(inbox.hasRoomForLists)
    }

    @Test("pauses however long it is, and has no room for lists until the waiting list is sent")
    func full() throws {
        let room = try Room("room")
        let item = subscribers(1, of: room.topic)
        var inbox = pausedInbox()
        inbox.append(room.list)
        #expect(inbox.hasRoomForLists)
        for _ in 0..<110_000 { inbox.append(item) }
        let next = inbox.next()
        #expect(next == nil)
        #expect(!inbox.hasRoomForLists)
        _ = drain(&inbox, atMost: 1)
        #expect(inbox.hasRoomForLists)
    }

    @Test("drops the postponed notices of a session whose subscription has ended")
    func endedSubscription() throws {
        let room = try Room("t")
        var inbox = PresenceInbox()
        let (ended, other) = (ConnectionID(index: 1, generation: 1), ConnectionID(index: 2, generation: 1))
        for session in [ended, other, ended] { _ = inbox.postpone(.presenceCount(room.topic, 1), for: session) }
        inbox.dropNotices(for: ended)
        let sessions = (0..<2).map { _ in inbox.nextNotice()?.session }
        #expect(sessions == [other, nil])
    }

    @Test("sends postponed notices before the next item, and can pause between them")
    func postponedNotices() throws {
        let room = try Room("t")
        var inbox = PresenceInbox()
        inbox.append(room.list)
        let sessions = [1, 2].map { ConnectionID(index: $0, generation: 1) }
        let areFirst = sessions.map { inbox.postpone(.presenceCount(room.topic, 1), for: $0) }
        #expect(areFirst == [true, false])
        for session in sessions {
            let (item, notice) = (inbox.next(), inbox.nextNotice())
            #expect(item == nil && notice?.session == session)
            let mustPause = inbox.count(notices: 0, sentIn: .seconds(1))
            let duringPause = inbox.nextNotice()
            #expect(mustPause && duringPause?.session == nil)
            inbox.endPause()
        }
        let item = inbox.next()
        #expect(item != nil)
    }
}
