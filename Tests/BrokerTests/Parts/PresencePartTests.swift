import Broker
import Model
import Testing

@Suite("The presence of a loop")
struct PresencePartTests {
    private let room = topic("room")

    private func event(_ what: PresenceEvent.What, _ session: String, count: Int) -> PresenceEvent {
        let entry = PresenceEntry(user: "alice", since: WallTime(milliseconds: 1))
        return PresenceEvent(what, PresenceKey(.member, in: room, connection: session), entry, node: "a", count: count)
    }

    @Test("announces a member once, and tells members and observers of everybody")
    func members() {
        var presence = Presence(settings: ShardSettings())
        var turn = Turn()
        presence.subscribed(filter("room"), .member, before: .none, Participant(1), generation: 1, &turn)
        presence.subscribed(filter("room"), .member, before: .member, Participant(1), generation: 1, &turn)
        presence.subscribed(filter("room"), .observer, before: .none, Participant(2), generation: 1, &turn)
        #expect(turn.words == ["set member room s1"] && presence.announcedCount == 1)
        presence.memberChanged(event(.joined, "s9", count: 2), &turn)
        #expect(turn.words.dropFirst() == ["1 joined room s9", "2 joined room s9"])
        presence.unsubscribed(filter("room"), .member, Participant(1), &turn)
        #expect(turn.words.last == "remove member room s1" && presence.announcedCount == 0)
    }

    @Test("refuses more memberships than a connection and a loop may have")
    func limits() {
        var settings = ShardSettings()
        (settings.presence.perConnection, settings.presence.perLoop) = (1, 2)
        var presence = Presence(settings: settings)
        var turn = Turn()
        presence.subscribed(filter("room"), .member, before: .none, Participant(1), generation: 1, &turn)
        let (own, other) = (ConnectionID.number(1), ConnectionID.number(2))
        #expect(presence.refusal(of: filter("room"), .member, own, announced: 2) == nil, "it is one already")
        #expect(presence.refusal(of: filter("hall"), .member, own, announced: 1) == .presenceLimit(1))
        #expect(presence.refusal(of: filter("hall"), .observer, own, announced: 2) == nil)
        #expect(presence.refusal(of: filter("hall"), .member, other, announced: 1) == nil)
        #expect(presence.refusal(of: filter("hall"), .member, other, announced: 2) == .presenceLimit(2))
    }

    @Test("tells only the number of members where there are too many")
    func counts() {
        var settings = ShardSettings()
        settings.presence.listedMembers = 1
        var presence = Presence(settings: settings)
        var turn = Turn()
        presence.subscribed(filter("room"), .observer, before: .none, Participant(1), generation: 1, &turn)
        presence.memberChanged(event(.joined, "s8", count: 2), &turn)
        presence.memberChanged(event(.joined, "s9", count: 3), &turn)
        #expect(turn.words == [] && turn.nextDeadline == .after(settings.presence.countDelay))
        presence.countIsDue(room, &turn)
        #expect(turn.words == ["1 count room 3"])
    }

    @Test("ends typing that is not repeated in time")
    func typing() {
        let settings = ShardSettings()
        var presence = Presence(settings: settings)
        var turn = Turn()
        #expect(presence.startTyping(room, generation: 1, [], Participant(1), &turn))
        #expect(turn.words == ["set typing room s1"])
        var later = Turn(after: .seconds(5))
        #expect(presence.startTyping(room, generation: 1, [], Participant(1), &later))
        var due = Turn(after: settings.presence.typingLimit)
        presence.typingIsDue(.number(1), room, &due)
        #expect(
            later.words == [] && due.words == []
                && due.nextDeadline == .after(.seconds(5) + settings.presence.typingLimit))
        var end = Turn(after: .seconds(5) + settings.presence.typingLimit)
        presence.typingIsDue(.number(1), room, &end)
        #expect(end.words == ["remove typing room s1"])
    }

    @Test("lets nobody type in a topic that has ended, or on a connection that has closed")
    func typingEnds() {
        var presence = Presence(settings: ShardSettings())
        var turn = Turn()
        for name in ["room", "hall"] { _ = presence.startTyping(topic(name), generation: 1, [], Participant(1), &turn) }
        presence.topicEnded(room, &turn)
        presence.closed(.number(1), &turn)
        presence.closed(.number(1), &turn)
        #expect(turn.words.dropFirst(2) == ["remove typing room s1", "remove typing hall s1"])
    }

    @Test("limits how often a connection starts typing")
    func typingFlood() {
        var presence = Presence(settings: ShardSettings())
        for (seconds, starts) in [(0, 50), (1, 10)] {
            var turn = Turn(after: .seconds(seconds))
            for _ in 0..<100 {
                _ = presence.startTyping(room, generation: 1, [], Participant(1), &turn)
                presence.stopTyping(room, .number(1), &turn)
            }
            #expect(turn.words.count == 2 * starts)
        }
    }

    @Test("limits how often a user starts typing, however many connections the user has")
    func typingFloodOfUser() {
        var (presence, turn) = (Presence(settings: ShardSettings()), Turn())
        for index in UInt32(1)...150 { _ = presence.startTyping(room, generation: 1, [], Participant(index), &turn) }
        #expect(turn.words.count == 100)
        let continues = presence.startTyping(room, generation: 1, [], Participant(1), &turn)
        let otherUserStarts = presence.startTyping(room, generation: 1, [], Participant(151, user: "bob"), &turn)
        #expect(continues && otherUserStarts)
    }

    @Test("tells a connection when a watched topic is occupied, until the connection closes")
    func watchlist() {
        var (presence, turn) = (Presence(settings: ShardSettings()), Turn())
        presence.watch([room], for: .number(1), &turn)
        presence.subscriberCountChanged(room, to: 2, &turn)
        #expect(presence.occupiedTopics.counts == [room: 2])
        presence.closed(.number(1), &turn)
        presence.subscriberCountChanged(room, to: 0, &turn)
        #expect(turn.words == ["1 count room 0", "1 count room 2"])
    }

    @Test("lists the occupied topics with a prefix in pages, even if the last topic of a page is vacated")
    func occupiedPages() {
        var (presence, turn) = (Presence(settings: ShardSettings()), Turn())
        for name in ["b/3", "c/1", "b/1", "a/1", "b", "b/2", "b0", "b/2"] {
            presence.subscriberCountChanged(topic(name), to: name.count, &turn)
        }
        func page(_ prefix: String?, after last: String? = nil) -> [String] {
            presence.occupiedTopics.page(startingWith: prefix.map(topic), after: last.map(topic), limit: 2)
                .map { "\($0.name) \($0.count)" }
        }
        #expect(page(nil) == ["a/1 3", "b 1"])
        #expect(page("b/") == ["b/1 3", "b/2 3"])
        #expect(page("b/", after: "b/2") == ["b/3 3"])
        for _ in 1...2 { presence.subscriberCountChanged(topic("b/2"), to: 0, &turn) }
        #expect(page("b/", after: "b/2") == ["b/3 3"])
        #expect(page("b/") == ["b/1 3", "b/3 3"])
        #expect(page("d/").isEmpty)
    }
}
