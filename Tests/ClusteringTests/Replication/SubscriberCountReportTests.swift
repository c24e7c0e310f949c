import Clustering
import Model
import Testing

@Suite("A report of subscriber counts")
struct SubscriberCountReportTests {
    /// Topics with one subscriber each. Their names sort in the order of their numbers.
    private func rooms(_ count: Int, prefix: String = "r") throws -> [TopicName: UInt64] {
        var counts: [TopicName: UInt64] = [:]
        for number in 0..<count { counts[try TopicName("\(prefix)\(100_000 + number)")] = 1 }
        return counts
    }

    @Test("is complete and is made every second if there are few topics", arguments: [0, 1_000])
    func few(count: Int) throws {
        let all = try rooms(count)
        let report = SubscriberCountReport(all)
        #expect(report.counts == all)
        #expect(report.interval == 1)
    }

    @Test("keeps the topics with the most subscribers, and is made less often, if there are too many topics")
    func many() throws {
        let busy = try TopicName("z")
        var all = try rooms(3 * SubscriberCountReport.maximumTopics)
        all[busy] = 2
        var expected = try rooms(SubscriberCountReport.maximumTopics - 1)
        expected[busy] = 2
        let report = SubscriberCountReport(all)
        let isExpected = report.counts == expected
        #expect(isExpected)
        #expect(report.interval == SubscriberCountReport.maximumInterval)
    }

    @Test("has fewer topics if their names are long")
    func longNames() throws {
        let all = try rooms(10_000, prefix: String(repeating: "r", count: 249))
        let reported = SubscriberCountReport(all).counts.count
        let nameBytes = reported * 255
        #expect(nameBytes <= SubscriberCountReport.maximumBytes)
        #expect(reported > 3_900)
    }
}
