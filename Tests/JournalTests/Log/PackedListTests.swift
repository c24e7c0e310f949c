import Journal
import Model
import Testing

@Suite("A packed list")
struct PackedListTests {
    struct Row: Packable, Equatable {
        let values: [UInt64]

        init(_ values: [UInt64]) { self.values = values }
        init(columns row: Columns) {
            // This target is not optimized, so a loop would take half of the tests' time.
            values = [row[0], row[1], row[2], row[3], row[4], row[5], row[6], row[7], row[8], row[9]]
        }
        var columns: Columns { Columns { values[$0] } }
    }

    @Test(
        "is stored and loaded, and refuses a number outside its column's range", arguments: [3, 128, 1_000] as [UInt64])
    func coding(count: UInt64) throws {
        var list = PackedList((0..<count).map { Row(Array($0..<$0 + 10)) })
        _ = list.removeFirst()
        var writer = ByteWriter()
        list.encode(into: &writer)
        func load(below limit: UInt64) throws -> [Row] {
            var reader = ByteReader(writer.bytes)
            return Array(try PackedList<Row>(from: &reader, valid: [(2, 0..<limit)]))
        }
        #expect(try load(below: count + 2) == Array(list))
        #expect(throws: FormatError.self) { try load(below: count + 1) }
    }

    @Test("behaves like an array, with numbers of every width", arguments: 1...20 as ClosedRange<UInt64>)
    func likeAnArray(seed: UInt64) {
        var random = RandomSource(seed: seed)
        let shifts = (0..<10).map { _ in random.next() % 65 }
        func below(_ limit: Int) -> Int { Int(random.next() % UInt64(limit)) }
        func row() -> Row { Row(shifts.map { below(500) == 0 ? .max : random.next() >> $0 }) }
        var (list, array) = (PackedList<Row>(), [Row]())
        for step in 0..<60 {
            switch array.isEmpty ? 0 : below(5) {
            case 0, 1:
                let rows = (0..<below(below(2) == 0 ? 20 : 600)).map { _ in row() }
                for row in rows { list.append(row) }
                array += rows
            case 2:
                let count = min(array.count, below(300))
                let removed = (0..<count).map { _ in list.removeFirst() }
                #expect(removed.elementsEqual(array.prefix(count)), "seed \(seed), step \(step)")
                array.removeFirst(count)
            case 3:
                for _ in 0..<20 {
                    let (index, row) = (below(array.count), row())
                    (list[index], array[index]) = (row, row)
                }
            default:
                let rarity = [1, 2, 100][below(3)]
                let indices = array.indices.dropFirst(below(array.count)).prefix(400).filter { _ in below(rarity) == 0 }
                list.remove(at: indices)
                for index in indices.reversed() { array.remove(at: index) }
            }
            let isEqual = list.elementsEqual(array)
            #expect(isEqual, "seed \(seed), step \(step)")
            guard let wanted = array.randomElement(using: &random)?.values[0] else { continue }
            let found = list.indices { $0.bounds(ofColumn: 0).contains(wanted) }.filter { list[$0].values[0] == wanted }
            #expect(found == array.indices.filter { array[$0].values[0] == wanted }, "seed \(seed), step \(step)")
        }
    }

    @Test("needs a few bytes for ascending numbers, also after most were removed")
    func size() {
        var list = PackedList((0..<UInt64(50_000)).map { Row([$0, 1 << 60 + $0 * 100, .max, 0, 0, 0, 0, 0, 0, 0]) })
        #expect(list.byteCount < 5 * list.count)
        list.remove(at: list.indices.filter { $0 % 10 != 0 })
        #expect(list.count == 5_000)
        #expect(list.byteCount < 6 * list.count)
    }
}
