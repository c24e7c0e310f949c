import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model
import NIOCore

/// `POST /api/v1/query`: runs one SQL query and streams its result.
///
/// The response is `{"data":{"columns":[…],"rows":[[…],…],"row_count":n,"limit":null},"success":true}`.
///
/// - If a limit stopped the query early, the `limit` field describes it in a sentence.
/// - If the query fails after some rows were sent, the response omits `limit` and ends with `"success":false` and
///   `"error"`.
struct QueryEndpoint {
    let query: Query
    let principal: Principal
    let address: NetworkAddress?
    let front: FrontPort

    /// Reads a request's body.
    static func query(_ body: JSONView) throws(Refusal) -> Query {
        guard let sql = try RequestReading.string(body, "sql") else {
            throw .invalidMessage("\"sql\" is missing; it must be one SELECT")
        }
        var query = Query(sql: sql)
        if let parameters = body["params"] { query.parameters = try QueryParameters(parameters) }
        return query
    }

    func respond(_ context: RoostContext) async throws -> Response {
        let call = StreamedCall(.query(query), as: principal, from: address, on: front)
        (context.channel as? HTTPStream)?.serve(call)
        guard let first = await call.next() else {
            throw Refusal.unavailable("the query has ended before its first row")
        }
        if case .refused(let refusal) = first { throw refusal }
        let body = ResponseBody { writer in
            var text = QueryText()
            var reply: Reply? = first
            while let next = reply {
                try await writer.write(text.write(next))
                if next.isLast { break }
                call.more()
                reply = await call.next()
            }
            if !text.isComplete { try await writer.write(ByteBuffer(bytes: text.endIncomplete())) }
            try await writer.finish(nil)
        }
        return Response(status: .ok, headers: [.contentType: "application/json"], body: body)
    }
}

/// Writes a query's result as JSON, chunk by chunk.
private struct QueryText {
    private var count = 0
    private var hasWrittenColumns = false
    private(set) var isComplete = false

    mutating func write(_ reply: Reply) -> ByteBuffer {
        switch reply {
        case .rows(let chunk): return rows(chunk)
        case .refused(let refusal): return ByteBuffer(bytes: end(refusal: refusal))
        default: return ByteBuffer(bytes: end(refusal: .internal("the broker sent an unexpected reply")))
        }
    }

    /// Ends the JSON text with an error. Used when the broker's replies stop before the query's result is complete.
    mutating func endIncomplete() -> [UInt8] {
        end(refusal: .internal("the query ended before its result was complete"))
    }

    private mutating func rows(_ chunk: QueryChunk) -> ByteBuffer {
        var buffer = ByteBuffer()
        if !hasWrittenColumns {
            hasWrittenColumns = true
            var columns = JSONWriter()
            columns.beginArray()
            for column in chunk.columns { columns.string(column.name) }
            columns.endArray()
            buffer.writeString(#"{"data":{"columns":"#)
            buffer.writeBytes(columns.bytes)
            buffer.writeString(#","rows":["#)
        }
        for row in chunk.rows {
            if count > 0 { buffer.writeInteger(UInt8(ascii: ",")) }
            count += 1
            var writer = JSONWriter()
            writer.beginArray()
            for value in row.values { writer.value(value) }
            writer.endArray()
            buffer.writeBytes(writer.bytes)
        }
        guard let end = chunk.end else { return buffer }
        isComplete = true
        var limit = JSONWriter()
        if case .limit(let met) = end { limit.string(met.sentence) } else { limit.null() }
        buffer.writeString("],\"row_count\":\(count),\"limit\":")
        buffer.writeBytes(limit.bytes)
        buffer.writeString("},\"success\":true}")
        return buffer
    }

    private mutating func end(refusal: Refusal) -> [UInt8] {
        isComplete = true
        var error = JSONWriter()
        error.beginObject()
        error.key("code")
        error.string(refusal.code)
        error.key("message")
        error.string(refusal.sentence)
        error.endObject()
        let opening = hasWrittenColumns ? "" : #"{"data":{"columns":[],"rows":["#
        return Array("\(opening)],\"row_count\":\(count)},\"success\":false,\"error\":".utf8) + error.bytes
            + Array("}".utf8)
    }
}
