import Model

/// Gets a topic's messages from the node, batch by batch.
struct TopicScan {
    /// The number of messages in the first batch. Batches start small and grow, so a query that needs only a few rows
    /// reads little data.
    private static let firstBatch = 128

    private let table: TopicTable
    private var request: BatchRequest
    private var batch: MessageBatch
    /// The number of messages that were taken from `batch`.
    private var count = 0

    init(_ table: TopicTable, start: BatchRequest.Start = .pass, from: WallTime? = nil, until: WallTime? = nil) {
        self.table = table
        request = BatchRequest(topic: table.number, start: start, from: from, until: until, limit: Self.firstBatch)
        batch = table.node.read(request)
    }

    /// The approximate memory that the scan holds, in bytes.
    var memorySize: Int { batch.memorySize }

    /// Returns the next message; nil at the end.
    mutating func next() throws(QueryStop) -> MessageRow? {
        while true {
            table.progress.step()
            if let (row, storedSize) = batch.popFirst() {
                count += 1
                if table.countsMessages { try table.progress.count(table.number, bytes: storedSize) }
                table.progress.step(storedSize)
                return row
            }
            guard let cursor = batch.next else { return nil }
            request.start = .after(cursor)
            request.limit = nextLimit
            table.progress.tick()
            (batch, count) = (table.node.read(request), 0)
        }
    }

    /// How many messages to request next. The estimate aims for a batch that is almost full. Requesting more would
    /// waste time, because the log would look up messages that do not fit.
    private var nextLimit: Int {
        let target = MessageBatch.fullSize / 8 * 7
        let examined = batch.memorySize < MessageBatch.fullSize ? request.limit : count
        return min(examined * target / max(batch.memorySize, target / 4) + 1, BatchRequest.largestCount)
    }
}
