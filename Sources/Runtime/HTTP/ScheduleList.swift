import HummingbirdCore
import JSON
import Model
import NIOCore

/// The response to `GET /api/v1/schedules`. It can have tens of megabytes, so it is never in memory as a whole.
struct ScheduleList: Sendable {
    let schedules: [(schedule: Schedule, showsContent: Bool)]
    let now: WallTime

    private static let opening = Array(#"{"success":true,"data":{"schedules":["#.utf8)
    private static let ending = Array("]}}".utf8)
    /// The list is written in chunks of at least this many bytes.
    private static let chunkBytes = 32 * 1_024

    /// Returns a body that is rendered only as fast as the client reads.
    ///
    /// This method renders the list once to measure it. HTTP/1.0, `HEAD` and the check for a memory shortage all need
    /// the length.
    func makeBody() -> ResponseBody {
        var length: Int = Self.opening.count + Self.ending.count
        for index in schedules.indices { length += text(at: index).count }
        return ResponseBody(contentLength: length) { output in
            var chunk = ByteBuffer(bytes: Self.opening)
            for index in schedules.indices {
                chunk.writeBytes(text(at: index))
                guard chunk.readableBytes >= Self.chunkBytes else { continue }
                try await output.write(chunk)
                chunk = ByteBuffer()
            }
            chunk.writeBytes(Self.ending)
            try await output.write(chunk)
            try await output.finish(nil)
        }
    }

    /// The JSON of one schedule, with the comma before it.
    private func text(at index: Int) -> [UInt8] {
        var writer = JSONWriter()
        writer.schedule(schedules[index].schedule, showsContent: schedules[index].showsContent, at: now)
        return index == 0 ? writer.bytes : [UInt8(ascii: ",")] + writer.bytes
    }
}
