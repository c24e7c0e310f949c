import Model
import Testing

@Suite("A cursor")
struct CursorTests {
    private let partition = Partition(
        origin: Origin(node: NodeID(rawValue: 0x0102), epoch: Epoch(rawValue: 0xFF00_0000_0000_0001)),
        generation: 4_000_000_000)

    @Test("can be read from its compact text")
    func compactText() throws {
        for seed in 1...200 as ClosedRange<UInt64> {
            var random = RandomSource(seed: seed)
            var cursor = Cursor()
            for _ in 0..<Int.random(in: 0...20, using: &random) {
                let origin = Origin(node: NodeID(rawValue: random.next()), epoch: Epoch(rawValue: random.next()))
                cursor.advance(
                    Partition(origin: origin, generation: .random(in: 1...9, using: &random)), to: random.next())
            }
            #expect(try Cursor(compactText: cursor.compactText) == cursor, "seed \(seed)")
        }
    }

    @Test("never moves backward")
    func monotonic() {
        var cursor = Cursor()
        cursor.advance(partition, to: 5)
        cursor.advance(partition, to: 3)
        #expect(cursor[partition] == 5)
    }

    private func run(_ number: UInt64, of node: UInt64 = 1, generation: UInt32 = 1) -> Partition {
        Partition(
            origin: Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: number)), generation: generation)
    }

    @Test("can use one entry to mark all processes of a node up to a given one as complete")
    func completeRuns() throws {
        var cursor = Cursor([run(1): 4, run(2): 7, run(4): 2, run(1, of: 2): 9])
        cursor.advance(run(3), to: Cursor.completeOffset)
        #expect([1, 2, 3].allSatisfy { cursor[run($0)] == Cursor.completeOffset })
        #expect(cursor[run(4)] == 2 && cursor[run(1, of: 2)] == 9 && cursor[run(1, generation: 2)] == 0)
        #expect(cursor.isRedundant && cursor.sorted.count == 5)
        let reduced = cursor.reduced
        #expect(reduced.sorted.map(\.partition) == [run(3), run(4), run(1, of: 2)] && !reduced.isRedundant)
        #expect(try Cursor(compactText: reduced.compactText) == reduced)
        #expect(try Cursor(compactText: cursor.compactText) == cursor)
        #expect(Cursor(Dictionary(uniqueKeysWithValues: cursor.sorted.map { ($0.partition, $0.offset) })) == cursor)
    }

    @Test("that marks earlier processes as complete still advances for later ones, and never moves backward")
    func laterRuns() {
        var cursor = Cursor([run(3): Cursor.completeOffset])
        cursor.advance(run(2), to: 5)
        cursor.complete(through: run(1))
        #expect(cursor == Cursor([run(3): Cursor.completeOffset]))
        cursor.complete(through: run(5))
        #expect(cursor.sorted.map(\.partition) == [run(5)])
        cursor.limit(to: Cursor([run(2): 8, run(6): 1]))
        #expect(cursor == Cursor([run(2): 8]), "a node that holds less is named run by run")
    }

    @Test("finds the offsets and summary entries that are ahead of another cursor")
    func entriesAhead() {
        let cursor = Cursor([run(2): Cursor.completeOffset, run(3): 5, run(4): 7])
        let other = Cursor([run(2): 9, run(3): 5, run(4): 6])
        #expect(cursor.entries(after: other) == Cursor([run(2): Cursor.completeOffset, run(4): 7]))
        #expect(cursor.entries(after: Cursor([run(3): Cursor.completeOffset])) == Cursor([run(4): 7]))
        #expect(cursor.entries(after: cursor).isEmpty)
    }

    @Test("refuses text that is truncated, padded or lists a partition twice")
    func refusals() throws {
        let text = Cursor([partition: 7]).compactText
        for wrong in [String(text.dropLast()), text + "A", text + "=", "", "!"] {
            #expect(throws: FormatError.self, "\(wrong)") { try Cursor(compactText: wrong) }
        }
        var writer = ByteWriter()
        writer.u8(Cursor.formatVersion)
        writer.varint(2)
        for _ in 0..<2 {
            writer.u64(1)
            writer.u64(1)
            writer.varint(1)
            writer.varint(1)
        }
        let twice = base64URLEncode(writer.bytes)
        #expect(throws: FormatError.invalid("cursor")) { try Cursor(compactText: twice) }
    }

    @Test("encodes a partition so that it can be decoded, and accepts nothing else")
    func partitions() {
        #expect(Partition(partition.description) == partition)
        #expect(Partition("AAECAwQFBgcAAQIDBAUGBw.4294967295")?.generation == UInt32.max)
        #expect(Partition("AAECAwQFBgcAAQIDBAUGBw.04294967295") == nil, "a longer text is not examined")
        for wrong in ["", ".1", "AAAA.1", partition.description + "0", "\(partition.description.dropLast(11))-1"] {
            #expect(Partition(wrong) == nil, "\(wrong)")
        }
    }
}

@Suite("A hybrid clock")
struct HybridClockTests {
    @Test("gives increasing times, whatever the calendar and peers do")
    func increases() {
        var random = RandomSource(seed: 5)
        var clock = HybridClock()
        var last = HybridTime.zero
        for _ in 0..<10_000 {
            let wall = WallTime(milliseconds: .random(in: 1_000...1_010, using: &random))
            clock.observe(HybridTime(milliseconds: .random(in: 900...2_000, using: &random), counter: .max), at: wall)
            let next = clock.next(at: wall)
            #expect(next > last)
            last = next
        }
        #expect(last.wall.milliseconds <= 1_010 + HybridClock.maximumDrag.milliseconds)
    }

    @Test("carries a full counter into the milliseconds")
    func carry() {
        var clock = HybridClock(last: HybridTime(milliseconds: 8, counter: .max))
        #expect(clock.next(at: WallTime(milliseconds: 8)) == HybridTime(milliseconds: 9))
    }
}

@Suite("A version vector")
struct VersionVectorTests {
    @Test("has the same digest for the same journals in any order, and a different digest for different journals")
    func digest() {
        var random = RandomSource(seed: 3)
        for _ in 0..<200 {
            let entries = (0..<6).map { _ in
                (
                    Origin(
                        node: NodeID(rawValue: .random(in: 1...3, using: &random)),
                        epoch: Epoch(rawValue: .random(in: 1...3, using: &random))),
                    Slot(index: .random(in: 0...64, using: &random))!, UInt64.random(in: 1...5, using: &random)
                )
            }
            var (one, other) = (VersionVector(), VersionVector())
            for entry in entries { one.advance(entry.0, entry.1, to: entry.2) }
            for entry in entries.reversed() { other.advance(entry.0, entry.1, to: entry.2) }
            #expect(one == other)
            #expect(one.digest { _ in true } == other.digest { _ in true })
            other.advance(entries[0].0, entries[0].1, to: 6)
            #expect(one.digest { _ in true } != other.digest { _ in true })
        }
    }

    @Test("can be decoded")
    func codec() throws {
        var vector = VersionVector()
        vector.advance(
            Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 2)), .system, to: ByteReader.ordinalLimit - 1)
        vector.advance(Origin(node: NodeID(rawValue: 3), epoch: Epoch(rawValue: 4)), Slot(index: 0)!, to: 1)
        var writer = ByteWriter()
        vector.encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect(try VersionVector.decode(from: &reader) == vector)
        #expect(reader.isAtEnd)
    }
}
