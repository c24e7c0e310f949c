import Model
import Testing

@Suite("A collection with spare capacity")
struct SpareCapacityTests {
    @Test("shrinks when most of its elements are gone, and keeps the others")
    func shrinking() {
        var (array, set) = (Array(0..<1_000), Set(0..<1_000))
        var dictionary = Dictionary(uniqueKeysWithValues: array.map { ($0, -$0) })
        for number in (2..<1_000).reversed() {
            array.removeLast()
            set.remove(number)
            dictionary[number] = nil
            array.shrinkIfSparse()
            set.shrinkIfSparse()
            dictionary.shrinkIfSparse()
        }
        #expect(array == [0, 1] && array.capacity <= 32)
        #expect(set == [0, 1] && set.capacity <= 24)
        #expect(dictionary == [0: 0, 1: -1] && dictionary.capacity <= 24)
    }

    @Test("shrinks only a few times while a peak count watches it drain")
    func draining() {
        var (array, peak) = (Array(0..<1_000), PeakCount())
        var capacities: Set<Int> = []
        while array.count > 2 {
            array.removeFirst()
            peak.shrinkIfSparse(&array)
            capacities.insert(array.capacity)
        }
        #expect(array == [998, 999] && array.capacity <= 32)
        #expect(capacities.count <= 4)
    }

    @Test("keeps a small capacity, so that adding a few elements allocates nothing")
    func small() {
        var (array, peak) = (Array(0..<16), PeakCount())
        while array.popLast() != nil {
            array.shrinkIfSparse()
            peak.shrinkIfSparse(&array)
        }
        #expect(array.capacity >= 16)
    }

    @Test("shrinks when most elements are removed at once")
    func batch() {
        var (array, peak) = (Array(0..<1_000), PeakCount())
        peak.removeFirst(998, from: &array, keeping: 16)
        #expect(array == [998, 999])
        #expect(array.capacity < 16)
    }
}
