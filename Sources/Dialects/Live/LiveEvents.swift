import Broker
import JSON
import Model

/// Encodes messages as events.
enum LiveEvents {
    static func text(_ item: Sequenced, _ variant: LiveConversation.Variant) -> [UInt8] {
        guard let message = item.record.message else { preconditionFailure("only messages are delivered") }
        var writer = JSONWriter(reservingCapacity: message.payload.count + 320)
        write(message, of: item.record, variant, isSnapshot: item.isSnapshot, to: &writer)
        return writer.bytes
    }

    /// Encodes an event in two parts: a body that all receivers share, and a tail with extra fields for one receiver.
    ///
    /// - Parameter more: a closure that writes the extra fields. It must write at least one.
    static func parts(
        _ item: Sequenced, _ variant: LiveConversation.Variant, more: (inout JSONWriter) -> Void
    ) -> EventParts {
        var writer = JSONWriter()
        writer.beginObject()
        more(&writer)
        writer.endObject()
        // The shared body is a JSON object without its closing brace. The tail must continue that object, so replace
        // the tail's `{` with a comma.
        var tail = writer.bytes
        tail[0] = UInt8(ascii: ",")
        let id: UInt8 =
            switch variant {
            case .plain: 5
            case .base64: 6
            case .compact: 7
            }
        let body = EventEncoding(id: id) { item in
            var item = item
            item.isSnapshot = false
            var bytes = text(item, variant)
            bytes.removeLast()
            return bytes
        }
        return EventParts(item, body: body, tail: tail)
    }

    static func write(
        _ message: Message, of record: Record, _ variant: LiveConversation.Variant, isSnapshot: Bool = false,
        to writer: inout JSONWriter, more: (inout JSONWriter) -> Void = { _ in }
    ) {
        writer.beginObject(verbatim: #"{"type":"event","topic":"#)
        writer.string(message.topic.text)
        if variant != .compact || message.event != "new-message" {
            writer.member(#","event":"#, string: message.event)
        }
        if variant != .compact {
            writer.member(#","source":"#, string: message.source)
        }
        writer.verbatim(#","data":"#)
        switch variant {
        case .plain, .compact: writer.raw(data(of: message))
        case .base64: writer.string(base64Encode(data(of: message)))
        }
        if message.metadata != nil { writer.metadata(of: message) }
        if variant == .compact {
            writeOffset(record.partition(of: message), message.offset, to: &writer)
        } else {
            writePosition(record.partition(of: message), message.offset, record.time, to: &writer)
        }
        if let key = message.key {
            writer.key("key")
            writer.string(key)
        }
        if !message.publisher.isEmpty {
            writer.member(#","user":"#, string: message.publisher)
        }
        if let messageID = message.messageID {
            writer.member(#","messageId":"#, string: messageID)
        }
        if let row = message.row {
            writer.key("revision")
            writer.unsigned(row.revision)
        }
        if isSnapshot {
            writer.key("snapshot")
            writer.bool(true)
        }
        more(&writer)
        writer.endObject()
    }

    /// Returns the value of `data`: the message as it was sent, or `{"type", "id", "attributes"}` for a row of a table.
    ///
    /// For a deleted row, `attributes` holds the row's last value, or `{}` if the node no longer stores that value.
    static func data(of message: Message) -> [UInt8] {
        guard message.row != nil, let key = message.key else { return message.json }
        var writer = JSONWriter(reservingCapacity: message.payload.count + 96)
        writer.beginObject()
        writer.key("type")
        writer.string(message.topic.text)
        writer.key("id")
        writer.string(key)
        writer.key("attributes")
        writer.raw(message.isRowEnd ? message.formerPayload ?? Array("{}".utf8) : message.payload)
        writer.endObject()
        return writer.bytes
    }

    /// Writes `id`, `partition`, `offset` and `timestamp`. These fields appear in events and in responses to `publish`.
    static func writePosition(
        _ partition: Partition, _ offset: UInt64, _ time: HybridTime, to writer: inout JSONWriter
    ) {
        writer.key("id")
        writer.string(upTo: MessageIdentifier.length) { MessageIdentifier.write(partition.origin, time, to: $0) }
        writeOffset(partition, offset, to: &writer)
        writer.member(#","timestamp":"#, stringUpTo: Timestamp.limit) { Timestamp.write(time.wall, to: $0) }
    }

    private static func writeOffset(_ partition: Partition, _ offset: UInt64, to writer: inout JSONWriter) {
        writer.member(#","partition":"#, stringUpTo: Partition.textLimit) { partition.write(to: $0) }
        writer.member(#","offset":"#, unsigned: offset)
    }
}
