import Broker
import JSON

/// The running queries of one conversation. A result can reach the client in three ways: in several messages, in one
/// message, or together with the results of the other queries in its batch.
struct RustyDBQueries {
    /// The maximum number of queries in a batch.
    static let batchLimit = 100
    /// The maximum number of running queries per conversation.
    static let limit = 100

    /// The maximum total size of the results that a conversation buffers. Streaming queries buffer nothing.
    private let byteLimit: Int
    private var queries: [UInt32: Pending] = [:]
    private var batches: [UInt32: Batch] = [:]
    private(set) var bufferedBytes = 0
    private var lastNumber: UInt32 = 0

    init(byteLimit: Int) { self.byteLimit = byteLimit }

    private struct Pending {
        let id: [UInt8]?
        let isStreaming: Bool
        /// The batch that contains the query, and the query's index in that batch.
        let batch: (number: UInt32, index: Int)?
        /// The rows received so far.
        var rows = Rows()
    }

    /// Rows as JSON, all in one buffer. Separate buffers would need many times more memory if the rows are short.
    private struct Rows {
        /// The rows, separated by commas.
        private(set) var bytes: [UInt8] = []
        private(set) var count = 0

        init() {}

        init(_ rows: [QueryRow]) {
            var writer = JSONWriter()
            for row in rows {
                writer.beginArray()
                for value in row.values { writer.value(value) }
                writer.endArray()
            }
            (bytes, count) = (writer.bytes, rows.count)
        }

        var isEmpty: Bool { count == 0 }

        /// Appends rows, and returns the number of bytes that this adds.
        mutating func append(_ rows: Rows) -> Int {
            let before = bytes.count
            if !isEmpty, !rows.isEmpty { bytes.append(UInt8(ascii: ",")) }
            bytes += rows.bytes
            count += rows.count
            return bytes.count - before
        }
    }

    private struct Batch {
        let id: [UInt8]?
        /// The payloads in the order of the queries; `nil` for queries that are still running.
        var results: [[UInt8]?]
        /// The total size of the payloads, which are buffered until the last query has ended.
        var bytes = 0
    }

    /// What to send to the client after the broker has replied to a query.
    enum Outcome {
        /// There is nothing to send yet.
        case wait
        /// The payloads of `data` and `error` messages.
        case payloads([(payload: [UInt8], isError: Bool)], id: [UInt8]?)
        /// The payloads of a complete batch.
        case batch([[UInt8]], id: [UInt8]?)
    }

    /// Registers a query and returns its number.
    mutating func register(_ id: [UInt8]?, isStreaming: Bool) throws(Refusal) -> UInt32 {
        guard queries.count < Self.limit else { throw .queryLimit(Self.limit) }
        lastNumber &+= 1
        queries[lastNumber] = Pending(id: id, isStreaming: isStreaming, batch: nil)
        return lastNumber
    }

    /// Registers a batch and returns the numbers of its queries.
    mutating func register(_ id: [UInt8]?, batch count: Int) throws(Refusal) -> [UInt32] {
        guard queries.count + count <= Self.limit else { throw .queryLimit(Self.limit) }
        lastNumber &+= 1
        let batch = lastNumber
        batches[batch] = Batch(id: id, results: Array(repeating: nil, count: count))
        return (0..<count).map { index in
            lastNumber &+= 1
            queries[lastNumber] = Pending(id: nil, isStreaming: false, batch: (batch, index))
            return lastNumber
        }
    }

    /// Whether a query with this client-assigned id is running.
    func isRunning(_ id: [UInt8]) -> Bool { queries.values.contains { $0.id == id } }

    /// Adds a part of a result.
    mutating func add(_ chunk: QueryChunk, to number: UInt32) -> Outcome {
        // Do not keep a copy of the query here. Appending to its rows would then copy all of them.
        guard let (id, isStreaming) = queries[number].map({ ($0.id, $0.isStreaming) }) else { return .wait }
        let rows = Rows(chunk.rows)
        if case .limit(let limit) = chunk.end {
            let outcome = end(number, Self.failure(.queryWrong(limit.sentence)), isError: true)
            guard isStreaming, !rows.isEmpty, case .payloads(let payloads, let id) = outcome else {
                return outcome
            }
            return .payloads([(payload: Self.payload(chunk, rows, hasMore: true), isError: false)] + payloads, id: id)
        }
        if isStreaming {
            guard chunk.end != nil || !rows.isEmpty else { return .wait }
            if chunk.end != nil { queries[number] = nil }
            let payload = Self.payload(chunk, rows, hasMore: chunk.end == nil)
            return .payloads([(payload, false)], id: id)
        }
        guard bufferedBytes + rows.bytes.count <= byteLimit else {
            return end(number, tooLarge, isError: true)
        }
        bufferedBytes += queries[number]?.rows.append(rows) ?? 0
        guard chunk.end != nil, let all = queries[number]?.rows else { return .wait }
        return end(number, Self.payload(chunk, all, hasMore: false), isError: false)
    }

    /// Ends a query that was refused.
    mutating func fail(_ number: UInt32, _ refusal: Refusal) -> Outcome {
        end(number, Self.failure(refusal), isError: true)
    }

    private mutating func end(_ number: UInt32, _ payload: [UInt8], isError: Bool) -> Outcome {
        guard let query = queries.removeValue(forKey: number) else { return .wait }
        bufferedBytes -= query.rows.bytes.count
        guard let (batch, index) = query.batch else { return .payloads([(payload, isError)], id: query.id) }
        // Column names and errors count too, so even a payload without rows may not fit.
        let kept = bufferedBytes + payload.count <= byteLimit ? payload : tooLarge
        batches[batch]?.results[index] = kept
        batches[batch]?.bytes += kept.count
        bufferedBytes += kept.count
        guard let done = batches[batch], !done.results.contains(where: { $0 == nil }) else { return .wait }
        batches[batch] = nil
        bufferedBytes -= done.bytes
        return .batch(done.results.compactMap { $0 }, id: done.id)
    }

    private static func payload(_ chunk: QueryChunk, _ rows: Rows, hasMore: Bool) -> [UInt8] {
        var writer = JSONWriter(reservingCapacity: rows.bytes.count + 256)
        writer.beginObject()
        writer.key("status")
        writer.string(chunk.end == .cancelled ? "cancelled" : "success")
        writer.key("rows")
        writer.beginArray()
        writer.raw(rows.bytes)
        writer.endArray()
        writer.key("columns")
        writer.beginArray()
        for column in chunk.columns { writer.string(column.name) }
        writer.endArray()
        writer.key("rows_affected")
        writer.unsigned(UInt64(rows.count))
        writer.key("has_more")
        writer.bool(hasMore)
        writer.endObject()
        return writer.bytes
    }

    /// The payload that replaces a result if it exceeds ``byteLimit``.
    private var tooLarge: [UInt8] {
        Self.failure(.queryWrong("the result is larger than \(byteLimit >> 20) MiB; set \"streaming\": true"))
    }

    private static func failure(_ refusal: Refusal) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        RustyDBReplies.refusal(refusal, to: &writer)
        writer.endObject()
        return writer.bytes
    }
}
