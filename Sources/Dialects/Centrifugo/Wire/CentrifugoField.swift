import Broker
import JSON
import Model

/// One field of an outgoing message, with its name in JSON and its number in Protobuf (`client.proto`).
struct CentrifugoField {
    let name: StaticString
    let number: UInt64
    /// The field's value. If it is nil, the field is not written.
    let value: Value?

    enum Value {
        case number(UInt64)
        /// Left out if false.
        case flag(Bool)
        case text(String)
        case data(CentrifugoData)
        case message([CentrifugoField])
        case list([[CentrifugoField]])
        case map([(key: String, value: Value)])
    }

    static func field(_ name: StaticString, _ number: UInt64, _ value: Value?) -> CentrifugoField {
        if case .flag(false) = value { return CentrifugoField(name: name, number: number, value: nil) }
        return CentrifugoField(name: name, number: number, value: value)
    }

    /// A field that exists only in JSON.
    static func field(_ name: StaticString, _ value: Value?) -> CentrifugoField { field(name, 0, value) }
}

/// Application data: a JSON value in the JSON format, and any bytes in Protobuf.
struct CentrifugoData {
    let bytes: [UInt8]
    let type: ContentType

    /// The data as one line of JSON. Line breaks separate messages on the wire, so they are replaced with spaces. This
    /// is safe, because JSON allows a line break only as white space.
    var json: [UInt8] { type.json(of: bytes).map { $0 == 0x0A || $0 == 0x0D ? 0x20 : $0 } }
}

extension CentrifugoField.Value {
    var json: [UInt8] {
        var writer = JSONWriter()
        writer.write(self)
        return writer.bytes
    }
}

extension [CentrifugoField] {
    var json: [UInt8] { CentrifugoField.Value.message(self).json }

    var protobuf: [UInt8] {
        var writer = ByteWriter()
        for field in self { if let value = field.value { writer.write(value, as: field.number) } }
        return writer.bytes
    }
}

extension JSONWriter {
    fileprivate mutating func write(_ value: CentrifugoField.Value) {
        switch value {
        case .number(let number): unsigned(number)
        case .flag(let flag): bool(flag)
        case .text(let text): string(text)
        case .data(let data): raw(data.json)
        case .message(let fields):
            beginObject()
            for field in fields {
                guard let value = field.value else { continue }
                key(field.name)
                write(value)
            }
            endObject()
        case .list(let messages):
            beginArray()
            for fields in messages { write(.message(fields)) }
            endArray()
        case .map(let entries):
            beginObject()
            for entry in entries {
                key(entry.key)
                write(entry.value)
            }
            endObject()
        }
    }
}

// See protobuf.dev/programming-guides/encoding. A tag is the field's number followed by three bits for the wire type.
extension ByteWriter {
    fileprivate mutating func write(_ value: CentrifugoField.Value, as number: UInt64) {
        switch value {
        case .number(let value):
            varint(number << 3)
            varint(value)
        case .flag(let flag): write(.number(flag ? 1 : 0), as: number)
        case .text(let text): write(bytes: Array(text.utf8), as: number)
        case .data(let data): write(bytes: data.bytes, as: number)
        case .message(let fields): write(bytes: fields.protobuf, as: number)
        case .list(let messages): for fields in messages { write(.message(fields), as: number) }
        case .map(let entries):
            write(.list(entries.map { [.field("key", 1, .text($0.key)), .field("value", 2, $0.value)] }), as: number)
        }
    }

    private mutating func write(bytes: [UInt8], as number: UInt64) {
        varint(number << 3 | 2)
        lengthPrefixed(bytes)
    }
}
