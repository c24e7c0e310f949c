import Model
import Testing

@Suite("A lookup by hash in a compact dictionary")
struct LookupByHashTests {
    private struct CollidingKey: Hashable {
        let number: Int

        func hash(into hasher: inout Hasher) {}
    }

    @Test("tells keys with the same hash apart by their values")
    func collisions() {
        var dictionary = CompactDictionary<CollidingKey, Int>()
        for number in 1...3 { dictionary[CollidingKey(number: number)] = 10 * number }
        let hash = CollidingKey(number: 0).hashValue
        let found: [Int?] = [30, 10, 40].map { value in dictionary.key(withHash: hash) { $0 == value }?.number }
        #expect(found == [3, 1, nil])
    }
}
