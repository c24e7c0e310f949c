import Clustering
import Testing

@Suite("The set of broken series") struct BrokenSeriesTests {
    private var broken = BrokenSeries()
    private let limit = BrokenSeries.limit

    @Test("counts a series once, however many of its parts fail") mutating func repeats() {
        broken.insert(1)
        for _ in 0..<2 * limit { broken.insert(2) }
        #expect((0...3).filter(broken.contains) == [1, 2])
    }

    @Test("forgets the older half when it reaches twice its limit") mutating func bound() {
        let all = 1...2 * limit
        for series in all.dropLast() { broken.insert(series) }
        #expect(broken.contains(1))
        broken.insert(all.upperBound)
        let remembered = all.filter(broken.contains)
        #expect(remembered.first == limit + 1)
        #expect(remembered.count == limit)
    }
}
