import Clustering
import Journal
import Model
import Testing

@Suite("A node that receives records")
struct DeferredSyncTests {
    @Test(
        "may defer the sync only if no publisher waits and its wire version supports deferring",
        arguments: [[false, false], [true, false], [false, true]], [WireVersions.spoken, WireVersions(2...7)])
    func deferred(areAwaited: [Bool], versions: WireVersions) throws {
        let topic = try TopicName("chat")
        var bench = LaneBench(rightVersions: versions)
        bench.left.write { sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
        }
        bench.runUntilIdle()
        bench.left.write { sequencer, wall, batch in
            for isAwaited in areAwaited {
                let draft = Draft(
                    topic: topic, event: "e", key: nil, publisher: "", source: "s", messageID: nil, timeToLive: nil,
                    payload: [49], isAwaited: isAwaited)
                _ = sequencer.publish(draft, at: wall, into: &batch)
            }
        }
        bench.left.sync()
        bench.runUntilIdle()
        let isDeferred = !areAwaited.contains(true) && versions == .spoken
        #expect(bench.right.sequenced.map(\.isSyncDeferred) == [false, isDeferred, isDeferred])
        #expect(bench.left.replicatedThrough == 0)
        bench.right.sync()
        bench.runUntilIdle()
        #expect(bench.left.replicatedThrough == 3)
    }
}
