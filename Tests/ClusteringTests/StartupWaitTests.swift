import Clustering
import Model
import Testing

@Suite("A starting node")
struct StartupWaitTests {
    /// The second in which the node stops waiting; nil if it still waits after 1,000 s.
    private func end(_ lag: (UInt64) -> StartupLag) -> UInt64? {
        var wait = StartupWait(at: .zero)
        return (0...1_000).first { !wait.continues(with: lag($0), at: .zero + .seconds($0)) }
    }

    @Test("stops waiting as soon as it has the registry of its peers")
    func caughtUp() {
        #expect(end { _ in .caughtUp } == 0)
        #expect(end { $0 < 1 ? .noPeer : .caughtUp } == 1)
    }

    @Test("gives up on peers that do not respond")
    func silence() {
        #expect(end { _ in .unknownPeers } == 2)
        #expect(end { _ in .noPeer } == 3)
        #expect(end { _ in .connecting } == 5)
    }

    @Test("waits for a peer that is ahead for as long as the peer is connected")
    func fetching() {
        let lag = StartupLag.fetching(from: [NodeID(rawValue: 2)])
        #expect(end { _ in lag } == nil)
        #expect(end { $0 <= 50 ? lag : .connecting } == 55)
    }

    @Test("waits for the messages that it has missed, for as long as they keep arriving")
    func replaying() {
        let peers = [NodeID(rawValue: 2)]
        #expect(end { .replaying(from: peers, missing: 5_000 - $0 / 9) } == nil)
        #expect(end { .replaying(from: peers, missing: 5_000 - min($0, 50)) } == 60)
    }
}
