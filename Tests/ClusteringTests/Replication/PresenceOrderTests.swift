import Clustering
import Model
import Testing

@Suite("A peer's whole presence set")
struct PresenceOrderTests {
    @Test("marks a topic as occupied before its members join, and as vacant after they leave")
    func order() throws {
        let (topic, peer, time) = (try TopicName("room"), NodeID(rawValue: 2), WallTime(milliseconds: 0))
        let entries: [(key: PresenceKey, entry: PresenceEntry)] = [
            (PresenceKey(.member, in: topic, connection: "a"), PresenceEntry(user: "ann", since: time, state: [])),
            (PresenceKey(.subscribers, in: topic, connection: "0"), PresenceEntry(subscribers: 1, since: time)),
        ]
        var presence = PresenceAnnouncements(node: NodeID(rawValue: 1))
        let arrivals = presence.merge(entries, version: 2, isFirst: true, isLast: true, from: peer) { _ in nil }
        #expect(arrivals.map(\.key.scope.kind) == [.subscribers, .member])
        let departures = presence.merge([], version: 4, isFirst: true, isLast: true, from: peer) { _ in nil }
        #expect(departures.map(\.key.scope.kind) == [.member, .subscribers])
    }
}
