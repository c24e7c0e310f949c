import Runtime
import Testing

@Suite("The shares of the memory")
struct MemorySharesTests {
    @Test("leaves a large node its usual limits")
    func large() {
        let shares = MemoryShares(bytes: 8 << 30, loops: 8)
        #expect([shares.topics, shares.rows, shares.messageIDs] == [1_000_000, 1_000_000, 1_000_000])
    }

    @Test("limits stored consumers by the memory")
    func consumers() {
        let shares = [512 << 20, 8 << 30].map { MemoryShares(bytes: $0, loops: 1) }
        #expect(shares.map(\.consumers) == [26_214, 200_000])
        #expect(shares.map(\.consumerBytes) == [128 << 20, 256 << 20])
    }

    @Test("divides the memory of groups among the event loops")
    func groups() {
        let shares = [32 << 20, 512 << 20, 8 << 30].map { MemoryShares(bytes: $0, loops: 8) }
        #expect(shares.map(\.groupBytes) == [4 << 20, 8 << 20, 32 << 20])
        #expect(shares.map(\.groupEntries) == [16_384, 16_384, 32_768])
    }

    @Test("divides the memory for large responses among the event loops")
    func responses() {
        let shares = [1, 2, 4, 8, 64].map { MemoryShares(bytes: 384 << 20, loops: $0) }
        let limits: [Int] = shares.map { $0.collectedBytes >> 20 }
        #expect(limits == [24, 24, 12, 6, 4])
    }

    @Test("limits the history of memory topics by the memory")
    func history() {
        let shares = [32 << 20, 128 << 20, 8 << 30].map { MemoryShares(bytes: $0, loops: 1) }
        #expect(shares.map(\.ringsBytes) == [8 << 20, 16 << 20, 64 << 20])
    }

    @Test("limits the queues of new records by the memory")
    func backlog() {
        let shares = [32, 384, 8_192].map { (size: Int) in MemoryShares(bytes: size << 20, loops: 2) }
        let limits: [Int] = shares.map { $0.backlogBytes >> 20 }
        #expect(limits == [16, 48, 64])
        let limitsForPeers: [Int] = shares.map { $0.unsyncedBytes >> 20 }
        #expect(limitsForPeers == [20, 60, 64])
    }

    @Test("limits the queues of each event loop by the memory")
    func loopQueues() {
        let shares = [32, 384, 8_192].map { (size: Int) in MemoryShares(bytes: size << 20, loops: 2) }
        let limits: [Int] = shares.map { $0.loopQueueBytes >> 20 }
        #expect(limits == [8, 24, 64])
    }

    @Test("limits the read positions of consumer groups by the memory")
    func positions() {
        let shares = [32, 384, 8_192].map { (size: Int) in MemoryShares(bytes: size << 20, loops: 2) }
        let limits: [Int] = shares.map { $0.groupPositionBytes >> 20 }
        #expect(limits == [8, 24, 64])
    }

    @Test("limits the memory of a user's queries")
    func queryMemory() {
        let shares = [32, 384, 8_192].map { (size: Int) in MemoryShares(bytes: size << 20, loops: 2) }
        let limits: [Int] = shares.map { $0.queryBytes >> 20 }
        #expect(limits == [16, 48, 128])
    }

    @Test("lowers the limits of a small node, and keeps room for admins above the reserve", arguments: [1, 1_024])
    func small(loops: Int) {
        let shares = MemoryShares(bytes: 32 << 20, loops: loops)
        for limit in [shares.topics, shares.rows, shares.messageIDs] { #expect((1..<40_000).contains(limit)) }
        #expect(shares.topics + shares.topics / 4 < shares.topicCeiling)
    }
}
