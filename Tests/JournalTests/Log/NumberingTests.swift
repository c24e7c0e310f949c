import Journal
import Model
import Simulator
import Testing

@Suite("A log's message numbers")
struct NumberingTests {
    private var author = Author()

    /// Reads a topic whose fourth message arrived late: it has the oldest time.
    private mutating func read(after number: UInt64, keeping count: UInt64) throws -> TopicPage {
        var log = try Log.open(MemoryStorage()).log
        try log.append([author.creation(retention: Retention(messages: count))])
        try log.append([author.message(time: 400), author.message(time: 500), author.message(time: 600)])
        try log.append([author.message(.second, time: 100), author.message(time: 700)])
        let mode = TopicRead.Mode.numbered(NumberedRead(start: .number(number), isBackward: false, through: 0))
        var read = TopicRead(topic: .news, generation: 1, mode: mode, messageLimit: 10, byteLimit: 1_000)
        read.numberedHeads = Cursor()
        return try log.read(read, at: .at(2_000)).found()
    }

    @Test("follow the order of arrival")
    mutating func order() throws {
        let page = try read(after: 2, keeping: 5)
        #expect(page.times == [600, 100, 700] && page.gaps.isEmpty)
        #expect(page.sequences.map { page.numbers[$0] } == [3, 4, 5])
    }

    @Test("show a gap only to readers who missed a message that retention has dropped", arguments: 0...5)
    mutating func gap(number: Int) throws {
        let page = try read(after: UInt64(number), keeping: 4)
        #expect(page.gaps.isEmpty == (number >= 4))
    }
}
