import Model

/// Reads `$consumers` from the log at startup.
struct ConsumerTableLoader {
    private let settings: ShardSettings
    private var cursor = Cursor()
    private var after: UInt64 = 0
    /// For each row, the ``RowRank`` of the newest version seen so far. Comparing ranks tells which of two versions is
    /// newer. Versions can arrive out of order, because new writes keep arriving while the loader reads old ones from
    /// the log.
    private var ranks: [String: RowRank] = [:]
    private(set) var isFinished = false

    init(settings: ShardSettings) { self.settings = settings }

    mutating func readNext(_ topics: Topics, _ turn: inout Turn) {
        guard let generation = topics[TopicName.consumers]?.definition.generation else { return markFinished() }
        let read = TopicRead(
            topic: .consumers, generation: generation,
            mode: .following(cursor: cursor, after: after, through: topics.deliveredThrough),
            messageLimit: settings.reads.pageMessages, byteLimit: settings.reads.pageBytes)
        turn.emit(.read(turn.newRead(for: .consumerRecords), read))
    }

    mutating func advance(past page: TopicPage, _ topics: Topics, _ turn: inout Turn) {
        (cursor, after) = (page.cursor, max(after, page.reached))
        if page.more { readNext(topics, &turn) } else { markFinished() }
    }

    /// Returns whether `record` is the newest version of the row seen so far. If so, remembers it for later
    /// comparisons.
    mutating func isNewest(_ record: Record, of row: String) -> Bool {
        if isFinished { return true }
        guard let rank = RowHead(record)?.rank, ranks[row].map({ $0 < rank }) ?? true else { return false }
        ranks[row] = rank
        return true
    }

    private mutating func markFinished() { (isFinished, ranks) = (true, [:]) }
}
