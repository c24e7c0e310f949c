import Model

/// Deletes expired retained messages, so that the log can free their disk space.
///
/// A sweep reads `$retained` page by page. It runs after startup, and then only when a message has expired. A node
/// deletes only the rows that it wrote itself, so a wrong clock cannot delete the messages of other nodes.
struct RetainedSweep {
    /// The event loop that sweeps.
    static let loop = 0
    private static let pagePause: Duration = .milliseconds(20)
    /// The time between two sweeps is at least this long for each page that the first one has read.
    private static let restPerPage: Duration = .seconds(1)

    private let pageLimit: (messages: Int, bytes: Int)
    private let ledger: any Ledger
    /// The running sweep, if any.
    private var progress: Progress?
    /// The earliest expiry among the rows that were seen since the last sweep began.
    private var nextExpiry: WallTime?
    private var restEnds = MonotonicTime.zero

    private struct Progress {
        /// The local sequence number at which the sweep ends. Later rows are seen as they are delivered.
        let end: UInt64
        var cursor = Cursor()
        var after: UInt64 = 0
        var pageCount = 0
    }

    init(settings: ShardSettings, ledger: any Ledger) {
        pageLimit = (settings.pageMessages, settings.pageBytes)
        self.ledger = ledger
    }

    /// Plans a sweep for the time when a new row expires.
    mutating func rowWritten(_ row: Sequenced, _ turn: inout Turn) {
        if let expiry = ownMessage(in: row)?.expiry { plan(at: expiry, &turn) }
    }

    /// Reads the next page. Starts a sweep if none is running.
    mutating func readNext(_ topics: Topics, _ turn: inout Turn) {
        guard let generation = topics[TopicName.retained]?.definition.generation else {
            (progress, nextExpiry) = (nil, nil)
            return
        }
        if progress == nil { nextExpiry = nil }
        let running = progress ?? Progress(end: topics.deliveredThrough)
        progress = running
        let read = TopicRead(
            topic: .retained, generation: generation,
            mode: .following(cursor: running.cursor, after: running.after, through: running.end),
            messageLimit: pageLimit.messages, byteLimit: pageLimit.bytes)
        turn.emit(.read(turn.newRead(for: .retainedSweep), read))
    }

    /// Deletes the expired messages of a page. After a failure, the next sweep tries again.
    mutating func pageRead(_ result: Result<TopicPage, Refusal>, _ turn: inout Turn) {
        guard var running = progress else { return }
        running.pageCount += 1
        switch result {
        case .failure: plan(at: turn.now.wall, &turn)
        case .success(let page):
            deleteExpired(page.messages, &turn)
            guard page.more, page.reached < running.end else { break }
            (running.cursor, running.after) = (page.cursor, max(running.after, page.reached))
            progress = running
            return turn.schedule(.retainedSweep, at: turn.now.monotonic + Self.pagePause)
        }
        (progress, restEnds) = (nil, turn.now.monotonic + Self.restPerPage * running.pageCount)
        if let expiry = nextExpiry.take() { plan(at: expiry, &turn) }
    }

    private mutating func deleteExpired(_ rows: [Sequenced], _ turn: inout Turn) {
        var deletions: [Draft] = []
        for row in rows {
            guard let message = ownMessage(in: row), let expiry = message.expiry else { continue }
            if expiry > turn.now.wall {
                plan(at: expiry, &turn)
            } else if let head = RowHead(row.record) {
                var deletion = RetainedMessage.deletion(of: message.topic)
                deletion.row?.expiredVersion = head.rank
                deletions.append(deletion)
            }
        }
        guard !deletions.isEmpty else { return }
        for case .failure(.unavailable) in ledger.publish(deletions) { plan(at: turn.now.wall, &turn) }
    }

    private func ownMessage(in row: Sequenced) -> Message? {
        row.record.origin.node == ledger.origin.node ? RetainedMessage(row: row)?.message : nil
    }

    /// Plans a sweep, unless an earlier one is planned.
    mutating func plan(at expiry: WallTime, _ turn: inout Turn) {
        if let nextExpiry, nextExpiry <= expiry { return }
        nextExpiry = expiry
        guard progress == nil else { return }
        turn.schedule(.retainedSweep, at: max(restEnds, turn.now.monotonic + max(.zero, expiry - turn.now.wall)))
    }
}
