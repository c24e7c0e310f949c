import Model
import Testing

@Suite("The compact containers")
struct ContainerTests {
    @Test("a compact dictionary behaves like a standard one", arguments: [3, 30, 300, 3_000])
    func dictionary(keyCount: Int) {
        var random = RandomSource(seed: 1)
        var (compact, standard) = (CompactDictionary<Int, Int>(), [Int: Int]())
        for step in 0..<10_000 {
            let key = Int.random(in: 0..<keyCount, using: &random)
            switch random.next() % 5 {
            case 0: (compact[key], standard[key]) = (step, step)
            case 1: (compact[key], standard[key]) = (nil, nil)
            case 2:
                compact[key]? += 1
                standard[key]? += 1
            case 3:
                compact[key, default: step] += 1
                standard[key, default: step] += 1
            default: #expect(compact.removeValue(forKey: key) == standard.removeValue(forKey: key))
            }
            #expect(compact[key] == standard[key] && compact.count == standard.count)
        }
        var reordered = CompactDictionary<Int, Int>()
        for (key, value) in standard { reordered[key] = value }
        #expect(reordered == compact)
        reordered[0] = -1
        #expect(reordered != compact)
    }

    @Test("a paged array keeps its elements while it grows and shrinks over several pages")
    func pagedArray() {
        var random = RandomSource(seed: 1)
        var (paged, standard) = (PagedArray<Int>(), Array(0..<1_300))
        for element in standard { paged.append(element) }
        let copy = paged
        while !standard.isEmpty {
            let index = Int.random(in: standard.indices, using: &random)
            standard.swapAt(index, standard.count - 1)
            #expect(paged.swapRemove(at: index) == standard.removeLast())
            #expect(paged.elementsEqual(standard))
        }
        #expect(copy.elementsEqual(0..<1_300))
    }

    @Test("a hash index finds its elements after removals, even if their hashes collide", arguments: [1, 7, 1_000])
    func hashIndex(hashCount: Int) {
        var random = RandomSource(seed: 1)
        // These hashes belong at the end of the table, so searches continue at its start.
        let hashes = (0..<200).map { _ in UInt32.max - UInt32(Int.random(in: 0..<hashCount, using: &random)) }
        var (index, present) = (HashIndex(), Set(hashes.indices))
        for position in hashes.indices { index.insert(position, hash: hashes[position]) }
        for removed in hashes.indices.shuffled(using: &random) {
            index.remove(removed, hash: hashes[removed])
            present.remove(removed)
            let found = hashes.indices.compactMap { wanted in index.position(hash: hashes[wanted]) { $0 == wanted } }
            #expect(found == present.sorted() && index.count == present.count)
        }
    }

    @Test("a change to a boxed value does not affect its copies")
    func boxed() {
        let original = Boxed([1])
        var copy = original
        copy.value.append(2)
        #expect(original.value == [1] && copy.value == [1, 2])
    }

    @Test("the heads of a topic's partitions advance like a cursor", arguments: [1, 2, 40] as [UInt64])
    func heads(partitionCount: UInt64) {
        var random = RandomSource(seed: 1)
        var (heads, cursor) = (Heads(), Cursor())
        for step in 1...300 as ClosedRange<UInt64> {
            let node = NodeID(rawValue: random.next() % partitionCount)
            let partition = Partition(origin: Origin(node: node, epoch: Epoch(rawValue: 0)), generation: 0)
            let (offset, before) = (random.next() % step, cursor)
            heads.advance(partition, to: offset)
            cursor.advance(partition, to: offset)
            #expect(heads.cursor == cursor && heads[partition] == cursor[partition])
            #expect(heads.isCovered(by: before) == (before == cursor))
        }
        #expect(Heads(cursor).messageCount == cursor.messageCount)
    }

    @Test("a sorted list behaves like a sorted array, while it grows and while it shrinks")
    func sortedList() throws {
        var random = RandomSource(seed: 1)
        var (list, array) = (SortedList<Int>(), [Int]())
        let numbers = Array(0..<2_000)
        // Each number is inserted when it first comes up, and removed when it comes up again.
        for number in numbers.shuffled(using: &random) + numbers.shuffled(using: &random) {
            let position = list.position { $0 < number }
            let index = array.firstIndex { $0 >= number } ?? array.count
            var following: [Int] = []
            list.forEach(from: position) { element in
                following.append(element)
                return true
            }
            try #require(following == Array(array[index...]))
            if list[position] == number {
                list.remove(at: position)
                array.remove(at: index)
            } else {
                list.insert(number, at: position)
                array.insert(number, at: index)
            }
        }
        #expect(list.isEmpty && array.isEmpty)
    }
}
