import Broker
import JSON
import Model

/// Encodes the lines of an event stream.
enum EventStreamText {
    /// Formats JSON as one `data:` line. The caller must end the event with an empty line.
    static func data(_ text: [UInt8]) -> [UInt8] {
        var line: [UInt8] = []
        line.reserveCapacity(text.count + 8)
        line += prefix
        // Replace line breaks with spaces. The value stays the same, because JSON strings contain no raw line breaks.
        // A new `data:` line for each break could make the event seven times as large.
        for byte in text { line.append(byte == 0x0A || byte == 0x0D ? 0x20 : byte) }
        line.append(0x0A)
        return line
    }

    /// Returns a complete event without an id.
    static func event(_ text: [UInt8], retryAfter delay: Duration? = nil) -> [UInt8] {
        let retry = delay.map { Array("retry: \($0.milliseconds)\n".utf8) } ?? []
        return retry + data(text) + [0x0A]
    }

    /// Returns `{"type":"error","topic","error","code"}`.
    static func error(_ refusal: Refusal, topic: String) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        for (key, value) in [
            ("type", "error"), ("topic", topic), ("error", refusal.sentence), ("code", refusal.code),
        ] {
            writer.key(key)
            writer.string(value)
        }
        writer.endObject()
        return writer.bytes
    }

    private static let prefix = Array("data: ".utf8)
}

/// Parses the position at which a client wants its event stream to start.
enum EventStreamStart {
    /// Returns where the stream starts, or `nil` if the client wants only new messages. The `Last-Event-ID` header
    /// takes precedence over the query parameter `since`.
    static func since(lastEventID: String?, query: String?) throws(Refusal) -> Command.Since? {
        if let lastEventID, !lastEventID.isEmpty { return try position(lastEventID, "Last-Event-ID") }
        guard let text = query, !text.isEmpty else { return nil }
        if let start = try named(text) { return .start(start) }
        return try position(text, "since")
    }

    /// Parses `beginning`, `last:N` or an ISO 8601 time. Returns `nil` for anything else.
    static func named(_ text: String) throws(Refusal) -> ReadStart? {
        if text == "beginning" { return .beginning }
        if text.hasPrefix("last:") {
            guard let count = Int(text.dropFirst(5)), (1...1_000_000).contains(count) else {
                throw .invalidMessage("\"since\" of the form last:N needs a whole number, 1 to 1000000")
            }
            return .last(count)
        }
        return Timestamp.time(text).map { ReadStart.time($0) }
    }

    private static func position(_ text: String, _ name: String) throws(Refusal) -> Command.Since {
        do throws(FormatError) {
            return try EventStreamPositions.since(text: text)
        } catch {
            throw .invalidMessage(
                "\"\(name)\" is not an event id of this server (\(error.description)); leave it out to start with new messages"
                    + (name == "since" ? ", or use beginning, last:N or an ISO 8601 time" : ""))
        }
    }
}
