import Journal
import Model
import Testing

@Suite("A sequencer that admits many records at once")
struct BatchAdmissionTests {
    private static let topics = [TopicName.news, .topic("other"), .topic("memory")]
    private let wall = WallTime.at(2_000)

    /// Mostly bursts of plain messages. Other records interrupt them, and some records are missing or repeated.
    private func records(seed: UInt64) -> [Record] {
        var random = RandomSource(seed: seed)
        var author = Author()
        var (origin, topic) = (Origin.first, TopicName.news)
        var records = Self.topics.map { author.creation($0, durability: $0 == Self.topics[2] ? .memory : .disk).record }
        for step in 0..<400 as Range<UInt64> {
            let choice = Int.random(in: 0..<40, using: &random)
            switch choice {
            case 0, 1: origin = origin == .first ? .second : .first
            case 2, 3: topic = Self.topics[Int.random(in: 0..<3, using: &random)]
            case 4: records += records.suffix(3)
            case 5: records.append(author.row("key", step + 1, origin, topic: topic, payload: "1").record)
            case 6 where step > 200: records.append(author.destruction(topic).record)
            case 7 where step > 300: _ = author.message(origin, topic: topic)
            default: break
            }
            let message = author.message(
                origin, topic: topic, time: choice == 8 ? 2_400 : 1_000 + step, expiry: choice == 9 ? 1_500 : nil,
                id: choice == 10 ? "id" : nil, isOfMemory: topic == Self.topics[2])
            records.append(message.record)
        }
        return records
    }

    @Test("reaches the same state as one that admits them one by one", arguments: 1...20 as ClosedRange<UInt64>)
    func sameState(seed: UInt64) {
        var together = Sequencer(start: SequencerStart(origin: .third))
        var apart = together
        let (records, isSyncDeferred) = (records(seed: seed), seed % 2 == 0)
        for start in stride(from: 0, to: records.count, by: 16) {
            let frame = Array(records[start...].prefix(16))
            var (batch, expected): ([Sequenced], [Sequenced]) = ([], [])
            let taken = together.admit(frame, isSyncDeferred: isSyncDeferred, at: wall, into: &batch)
            let admissions = frame.map { apart.admit($0, isSyncDeferred: isSyncDeferred, at: wall, into: &expected) }
            #expect(taken == admissions.map { $0 == .taken })
            #expect(batch.elementsEqual(expected, by: isSame))
            #expect(together.vector == apart.vector && together.sequence == apart.sequence)
            #expect(together.time == apart.time && together.recentCount == apart.recentCount)
            #expect(together.rowCount == apart.rowCount)
            #expect(Self.topics.map(together.heads(of:)) == Self.topics.map(apart.heads(of:)))
        }
    }

    private func isSame(_ one: Sequenced, _ other: Sequenced) -> Bool {
        one.record === other.record && one.sequence == other.sequence && one.isSilent == other.isSilent
            && one.isEarlierCopy == other.isEarlierCopy && one.isSyncDeferred == other.isSyncDeferred
    }
}
