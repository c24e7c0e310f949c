import Clustering
import Journal
import Model
import Testing

@Suite("Presence entries that wait for their topic")
struct HeldPresenceTests {
    @Test("are not checked again for each record of a burst")
    func burst() throws {
        let (topic, ledger) = (try TopicName("room"), BenchLedger(node: 1))
        let time = ledger.wall
        _ = ledger.sequencer.create(
            topic, kind: .stream, durability: .disk, owner: "ann", groups: [], settings: TopicSettings(), at: time,
            into: &ledger.batch)
        let record = try #require(ledger.batch.last)
        let entry = PresenceEntry(user: "ann", since: time, generation: 1)
        let entries: [(key: PresenceKey, entry: PresenceEntry)] = (0..<2_000).map {
            (key: PresenceKey(.member, in: topic, connection: "\($0)"), entry: entry)
        }
        var presence = PresenceAnnouncements(node: NodeID(rawValue: 1))
        _ = presence.merge(entries, version: 1, isFirst: true, isLast: true, from: NodeID(rawValue: 2)) { _ in nil }
        var lookups = 0
        for _ in 0..<100 {
            _ = presence.registryChanged(by: record) { _ in
                lookups += 1
                return nil
            }
        }
        #expect(lookups == 1)
        let released = presence.advance { ledger.topicEntry($0) }
        #expect(released.count == 2_000)
    }
}
