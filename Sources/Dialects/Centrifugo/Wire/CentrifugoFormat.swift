import Broker
import JSON
import Model

/// How messages are framed on a connection. The raw value is the id of the matching ``EventEncoding``.
enum CentrifugoFormat: UInt8 {
    /// JSON objects in text frames, one per line.
    case json = 30
    /// Protobuf messages in binary frames. Each message is prefixed with its length.
    case protobuf
    /// Server-Sent Events, each with one push in JSON.
    case eventStream

    /// The maximum number of commands in a frame.
    static let commandLimit = 1_024
    /// How much more memory the decoded commands of a frame may take than the frame itself, in bytes.
    private static let growthLimit = 4 << 20

    var encoding: EventEncoding {
        EventEncoding(id: rawValue, isBinary: self == .protobuf) { item in
            guard let message = item.record.message else { preconditionFailure("only messages are delivered") }
            let publication = CentrifugoPublication.fields(of: message, offset: item.number)
            return push(.field("pub", 4, .message(publication)), in: CentrifugoChannel.name(of: message))
        }
    }

    func frame(_ fields: [CentrifugoField]) -> [UInt8] {
        switch self {
        case .json: return fields.json
        case .eventStream: return EventStreamText.event(fields.json)
        case .protobuf:
            var writer = ByteWriter()
            writer.lengthPrefixed(fields.protobuf)
            return writer.bytes
        }
    }

    func push(_ content: CentrifugoField, in channel: String? = nil) -> [UInt8] {
        let push: [CentrifugoField] = [.field("channel", 2, channel.map { .text($0) }), content]
        return frame(self == .eventStream ? push : [.field("push", 4, .message(push))])
    }

    /// Splits a client's frame into commands.
    func commands(in frame: [UInt8]) throws(Refusal) -> [CentrifugoCommand] {
        var parts: [ArraySlice<UInt8>] = []
        if self == .protobuf {
            var reader = ByteReader(frame)
            while !reader.isAtEnd, parts.count <= Self.commandLimit {
                do { parts.append(try reader.lengthPrefixed()) } catch {
                    throw .invalidMessage("invalid Protobuf: \(error)")
                }
            }
        } else {
            parts = frame.split(separator: 0x0A, maxSplits: Self.commandLimit)
            // Normally each line is one command. But if the whole frame is valid JSON, it is a single pretty-printed
            // command.
            if parts.count > 1, (try? JSONView(parsing: frame)) != nil { parts = [frame[...]] }
        }
        guard (1...Self.commandLimit).contains(parts.count) else {
            throw .invalidMessage("a frame must have 1 to \(Self.commandLimit) commands")
        }
        var growth = 0
        return try parts.map { part throws(Refusal) in
            let reader = try self == .protobuf ? CentrifugoReader(protobuf: part) : CentrifugoReader(json: Array(part))
            let command = try CentrifugoCommand(reader, size: part.count)
            growth += command.memorySize - command.size
            guard growth <= Self.growthLimit else {
                throw Refusal.invalidMessage("the frame lists too many channels or filter values; send smaller frames")
            }
            return command
        }
    }
}
