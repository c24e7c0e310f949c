import Broker
import Model
import Runtime
import Testing

@Suite("Shared log reads")
struct SharedReadsTests {
    private var reads = SharedReads()

    private static func following(after: UInt64 = 0, through: UInt64 = 10) -> TopicRead.Mode {
        .following(cursor: Cursor(), after: after, through: through)
    }

    private mutating func join(_ number: UInt64, _ name: String, _ mode: TopicRead.Mode = following()) throws -> Bool {
        let read = TopicRead(topic: try TopicName(name), generation: 1, mode: mode, messageLimit: 5, byteLimit: 100)
        return reads.join(ReadID(rawValue: number), read)
    }

    private mutating func end(_ number: UInt64, _ name: String) throws -> [UInt64] {
        reads.end(ReadID(rawValue: number), of: try TopicName(name)).map(\.rawValue)
    }

    @Test("give one result to equal reads, but only while the first is in progress")
    mutating func equal() throws {
        let joins = try [join(1, "a"), join(2, "b"), join(3, "a"), join(4, "b"), join(5, "a")]
        #expect(joins == [false, false, true, true, true])
        let ends = try [end(1, "a"), end(2, "b")]
        #expect(ends == [[1, 3, 5], [2, 4]])
        let isLateJoined = try join(6, "a")
        #expect(!isLateJoined)
    }

    @Test("keep apart reads that start elsewhere, or that need newer records")
    mutating func different() throws {
        let joins = try [
            join(1, "a"), join(2, "a"), join(3, "a", Self.following(after: 1)),
            join(4, "a", Self.following(after: 1, through: 11)),
        ]
        #expect(joins == [false, true, false, false])
        let ends = try [end(1, "a"), end(3, "a")]
        #expect(ends == [[1, 2], [3]])
        let isJoined = try join(5, "a", Self.following(after: 1, through: 11))
        #expect(isJoined)
    }

    @Test("go on for the other readers if the first one leaves")
    mutating func firstReaderLeaves() throws {
        _ = try [join(1, "a"), join(2, "a")]
        let removed = reads.removeReaders { $0.rawValue == 1 }
        let isCancelled = reads.cancellation(of: ReadID(rawValue: 1))?.isCancelled
        let readers = try end(1, "a")
        #expect(removed == [ReadID(rawValue: 1)])
        #expect(isCancelled == false)
        #expect(readers == [2])
    }

    @Test("are cancelled when their last reader leaves, and then take no new readers")
    mutating func allReadersLeave() throws {
        _ = try [join(1, "a"), join(2, "a")]
        _ = reads.removeReaders { _ in true }
        let isCancelled = reads.cancellation(of: ReadID(rawValue: 1))?.isCancelled
        let (isJoined, readers) = (try join(3, "a"), try end(1, "a"))
        #expect(isCancelled == true)
        #expect(!isJoined && readers.isEmpty)
    }

    @Test("never include a read of the newest messages")
    mutating func history() throws {
        let newest = TopicRead.Mode.history(since: nil, until: nil)
        let joins = try [join(1, "a", newest), join(2, "a", newest)]
        #expect(joins == [false, false])
    }
}
