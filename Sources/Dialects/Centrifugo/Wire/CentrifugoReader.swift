import Broker
import JSON
import Model

/// Reads the fields of an incoming message, by name in JSON and by number in Protobuf.
///
/// Unknown fields are ignored, and missing ones have their zero value. If a field occurs twice, the last one counts.
struct CentrifugoReader {
    private var members: [(key: String, value: JSONView)] = []
    private var records: [(number: UInt64, value: Value)] = []

    /// The maximum number of fields in a message, and of entries in a list or map.
    static let fieldLimit = 10_000

    private enum Value {
        case json(JSONView)
        case varint(UInt64)
        case bytes(ArraySlice<UInt8>)
    }

    init(json text: [UInt8]) throws(Refusal) {
        let view: JSONView
        do { view = try JSONView(parsing: text) } catch { throw .invalidMessage("invalid JSON: \(error.description)") }
        try self.init(view)
    }

    init(_ view: JSONView) throws(Refusal) {
        guard view.kind == .object else { throw .invalidMessage("expected a JSON object, found \(view.kind)") }
        members = view.members()
        guard members.count <= Self.fieldLimit else { throw Self.tooManyFields }
    }

    init(protobuf bytes: ArraySlice<UInt8>) throws(Refusal) {
        var reader = ByteReader(bytes)
        do throws(FormatError) {
            while !reader.isAtEnd, records.count < Self.fieldLimit {
                let tag = try reader.varint()
                guard tag >> 3 > 0 else { throw .invalid("field number 0") }
                switch tag & 7 {
                case 0: records.append((tag >> 3, .varint(try reader.varint())))
                case 1: _ = try reader.u64()
                case 2: records.append((tag >> 3, .bytes(try reader.lengthPrefixed())))
                case 5: _ = try reader.u32()
                case let type: throw .invalid("wire type \(type)")
                }
            }
        } catch {
            throw .invalidMessage("invalid Protobuf: \(error)")
        }
        guard reader.isAtEnd else { throw Self.tooManyFields }
    }

    // In the methods below, `number` is the field's Protobuf number. It is 0 for a field that exists only in JSON.

    func text(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> String {
        guard let value = value(name, number) else { return "" }
        return try Self.text(value, name)
    }

    func texts(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> [String] {
        try values(name, number).map { value throws(Refusal) in try Self.text(value, name) }
    }

    func integer(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> Int64 {
        switch value(name, number) {
        case nil: return 0
        case .varint(let value): return Int64(bitPattern: value)
        case .json(let view): if let value = view.integer { return value }
        case .bytes: break
        }
        throw Self.wrong(name, "a whole number")
    }

    func unsigned(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> UInt64 {
        guard let value = UInt64(exactly: try integer(name, number)) else { throw Self.wrong(name, "0 or more") }
        return value
    }

    func flag(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> Bool {
        switch value(name, number) {
        case nil: return false
        case .varint(let value): return value != 0
        case .json(let view): if let value = view.bool { return value }
        case .bytes: break
        }
        throw Self.wrong(name, "true or false")
    }

    /// Reads a time in seconds since 1970. Fractions are dropped.
    func time(_ name: String) throws(Refusal) -> WallTime? {
        guard case .json(let view) = value(name, 0) else { return nil }
        guard let seconds = view.double else { throw Self.wrong(name, "a number of seconds since 1970") }
        return WallTime(milliseconds: Int64(min(max(seconds, -1), 1e12)) * 1_000)
    }

    /// Reads application data. In JSON, binary data comes as base64 in a field whose name starts with `b64`.
    func data(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> CentrifugoData? {
        let encoded = try text("b64" + name)
        let bytes: [UInt8]
        if !encoded.isEmpty {
            guard let decoded = base64Decode(encoded.utf8) else { throw Self.wrong("b64" + name, "base64") }
            bytes = decoded
        } else if let view = member(named: name) {
            return CentrifugoData(bytes: Array(view.bytes), type: .json)
        } else if case .bytes(let slice) = value(name, number), !slice.isEmpty {
            bytes = Array(slice)
        } else {
            return nil
        }
        return CentrifugoData(bytes: bytes, type: ContentType(detecting: bytes))
    }

    func message(_ name: String, _ number: UInt64 = 0) throws(Refusal) -> CentrifugoReader? {
        guard let value = value(name, number) else { return nil }
        return try Self.message(value, name)
    }

    /// Converts each message of a list. Only one of their readers exists at a time, because a reader can be 24 times
    /// larger than its message.
    func messages<Item>(
        _ name: String, _ number: UInt64 = 0, convert: (CentrifugoReader) throws(Refusal) -> Item
    ) throws(Refusal) -> [Item] {
        var items: [Item] = []
        for value in try values(name, number) { items.append(try convert(try Self.message(value, name))) }
        return items
    }

    /// Converts each entry of a map field, one at a time. Each value is a nested Protobuf message or JSON object.
    func map<Item>(
        _ name: String, _ number: UInt64 = 0, convert: (String, CentrifugoReader) throws(Refusal) -> Item
    ) throws(Refusal) -> [Item] {
        guard members.isEmpty else {
            var items: [Item] = []
            for (key, view) in try message(name)?.members ?? [] {
                items.append(try convert(key, try Self.message(.json(view), key)))
            }
            return items
        }
        return try messages(name, number) { (entry) throws(Refusal) -> Item in
            try convert(try entry.text("key", 1), try Self.message(entry.value("value", 2) ?? .bytes([]), name))
        }
    }

    /// Reads every field of this JSON object as a nested message.
    func nestedMessages() throws(Refusal) -> [(key: String, value: CentrifugoReader)] {
        try members.map { member throws(Refusal) in (member.key, try Self.message(.json(member.value), member.key)) }
    }

    /// Reads every field of this JSON object as a string.
    func nestedTexts() throws(Refusal) -> [(key: String, value: String)] {
        try members.map { member throws(Refusal) in (member.key, try Self.text(.json(member.value), member.key)) }
    }

    private func member(named name: String) -> JSONView? {
        // Compare bytes, because `==` is slow for keys that are full of combining marks.
        members.last { $0.key.hasSameBytes(as: name) }?.value
    }

    private func value(_ name: String, _ number: UInt64) -> Value? {
        if let view = member(named: name) { return view.isNull ? nil : .json(view) }
        return records.last { $0.number == number }?.value
    }

    /// The elements of a list. A single value counts as a list of one.
    private func values(_ name: String, _ number: UInt64) throws(Refusal) -> [Value] {
        guard case .json(let view) = value(name, number) else {
            return records.filter { $0.number == number }.map(\.value)
        }
        guard view.kind == .array else { return [.json(view)] }
        let limit = Self.fieldLimit
        return try view.elements(upTo: limit) { "\"\(name)\" has \($0) entries; the limit is \(limit)" }.map(Value.json)
    }

    private static func text(_ value: Value, _ name: String) throws(Refusal) -> String {
        switch value {
        case .json(let view): if let text = view.string { return text }
        case .bytes(let bytes): if let text = String(validating: bytes, as: UTF8.self) { return text.streamSafe }
        case .varint: break
        }
        throw wrong(name, "a string")
    }

    private static func message(_ value: Value, _ name: String) throws(Refusal) -> CentrifugoReader {
        switch value {
        case .json(let view) where view.kind == .object: try CentrifugoReader(view)
        case .bytes(let bytes): try CentrifugoReader(protobuf: bytes)
        case .json, .varint: throw wrong(name, "an object")
        }
    }

    private static func wrong(_ name: String, _ expected: String) -> Refusal {
        .invalidMessage("\"\(name.excerpt())\" must be \(expected)")
    }

    private static let tooManyFields = Refusal.invalidMessage("a message may have at most \(fieldLimit) fields")
}
