import Foundation
import JSON

/// A message.
public struct Event: Sendable {
    /// The message's topic.
    public let topic: String
    /// The message's partition. A partition is a part of a topic, and is written by a single node.
    public let partition: String
    /// The message's number in its partition, starting at 1.
    public let offset: UInt64
    /// The whole message as the node sent it.
    public let json: JSONValue
    /// Identifies the connection on which the message arrived. The client numbers its connections.
    package let connection: Int

    /// Returns `nil` if a required field is missing.
    package init?(_ frame: JSONView, connection: Int = 0) {
        guard let topic = frame["topic"]?.string, let partition = frame["partition"]?.string,
            let offset = frame["offset"]?.unsigned
        else { return nil }
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.connection = connection
        json = JSONValue(frame)
    }

    /// The published data.
    public var data: JSONValue { json["data"] ?? nil }
    /// The content of a binary message; `nil` for JSON and text.
    public var bytes: Data? { text("encoding") == "base64" ? text("data").flatMap { Data(base64Encoded: $0) } : nil }
    /// The publisher's headers, as an object of strings; `nil` if there are none.
    public var headers: JSONValue? { json["headers"] }
    /// The event's name. Default: `new-message`.
    public var name: String { text("event") ?? "" }
    /// The message's id, unique in the cluster.
    public var id: String { text("id") ?? "" }
    /// When the message was published.
    public var timestamp: Date { text("timestamp").flatMap { Date(roost: $0) } ?? .distantPast }
    /// The id of the publisher's session, or the string `database` if the message describes a change in a database.
    public var source: String { text("source") ?? "" }
    /// The user who published the message; empty if anonymous.
    public var user: String { text("user") ?? "" }
    /// The key that the publisher set. In a table, it is the row's key.
    public var key: String? { text("key") }
    /// The id that the publisher set.
    public var messageID: String? { text("messageId") }
    /// The version of a table's row; `nil` for streams.
    public var revision: UInt64? { json.view["revision"]?.unsigned }
    /// The queue group that the message was delivered to.
    public var group: String? { text("group") }
    /// How many times the message has been delivered to the group.
    public var attempt: Int? { json["attempt"]?.integer }

    /// Decodes ``data``.
    /// - Throws: `DecodingError`.
    public func decode<Value: Decodable>(_ type: Value.Type = Value.self) throws -> Value { try data.decode(type) }

    /// The id that the client sends to acknowledge the message; `nil` if the message needs no acknowledgement.
    var acknowledgementID: String? { text("ackId") }

    private func text(_ key: String) -> String? { json.view[key]?.string }
}

/// Messages that will not arrive.
public struct Gap: Sendable, Equatable {
    /// The topic of the missing messages.
    public let topic: String
    /// The partition of the missing messages.
    public let partition: String
    /// Why the messages are missing: `expired`, `lost`, `overrun`, `destroyed`, `CURSOR_TOO_OLD` or `unannounced`.
    /// `unannounced` means that the client noticed missing offsets that the node did not report.
    public let reason: String
    /// The first missing offset, if known.
    public var first: UInt64?
    /// The last missing offset, if known.
    public var last: UInt64?

    /// The gap in the protocol's format.
    package var json: JSONValue {
        JSONValue { writer in
            writer.beginObject()
            for (key, value): (StaticString, String) in [
                ("topic", topic), ("partition", partition), ("reason", reason),
            ] {
                writer.key(key)
                writer.string(value)
            }
            for (key, offset): (StaticString, UInt64?) in [("from", first), ("to", last)] {
                guard let offset else { continue }
                writer.key(key)
                writer.unsigned(offset)
            }
            writer.endObject()
        }
    }
}
