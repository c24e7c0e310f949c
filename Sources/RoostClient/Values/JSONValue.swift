import Foundation
import JSON

/// A JSON value, stored as the text that was sent.
///
/// Create one from a literal or from any `Encodable` value. Read it with ``decode(_:)``, or field by field. Dates are
/// encoded as ISO 8601 strings without fractional seconds.
public struct JSONValue: Sendable, Codable, CustomStringConvertible {
    package let view: JSONView

    /// The maximum nesting depth of a value. A node accepts 64 levels, and the request that wraps the value takes up
    /// two of them.
    static let depthLimit = 62

    package init(_ view: JSONView) { self.view = view }

    /// Creates a value from the JSON that `fill` writes. `fill` must write exactly one complete value.
    package init(_ fill: (inout JSONWriter) -> Void) {
        var writer = JSONWriter()
        fill(&writer)
        self.init(written: writer.bytes)
    }

    private init(written bytes: [UInt8]) {
        do {
            view = try JSONView(parsing: bytes, depthLimit: 128)
        } catch {
            preconditionFailure("the writer produced invalid JSON: \(error)")
        }
    }

    /// Encodes a value as JSON.
    /// - Throws: ``RoostError/Code/invalidMessage`` if the value cannot be encoded, or is nested deeper than 62 levels.
    public init(encoding value: some Encodable) throws(RoostError) {
        if let value = value as? JSONValue {
            self = value
            return
        }
        let encoder = JSONEncoder()
        encoder.dateEncodingStrategy = .iso8601
        encoder.outputFormatting = .withoutEscapingSlashes
        let bytes: Data
        do {
            bytes = try encoder.encode(value)
        } catch {
            throw RoostError(.invalidMessage, "This value cannot be encoded as JSON: \(error)")
        }
        try self.init(bytes: Array(bytes))
    }

    /// Parses JSON text.
    /// - Throws: ``RoostError/Code/invalidMessage`` if the text is invalid, or nested deeper than 62 levels.
    public init(parsing text: String) throws(RoostError) { try self.init(bytes: Array(text.utf8)) }

    package init(bytes: [UInt8]) throws(RoostError) {
        do throws(JSONError) {
            view = try JSONView(parsing: bytes, depthLimit: Self.depthLimit)
        } catch {
            throw RoostError(.invalidMessage, "This is no JSON that a node can read: \(error)")
        }
    }

    /// The value as JSON text.
    public var description: String { String(decoding: view.bytes, as: UTF8.self) }

    /// Decodes the value.
    /// - Throws: `DecodingError`.
    public func decode<Value: Decodable>(_ type: Value.Type = Value.self) throws -> Value {
        let decoder = JSONDecoder()
        decoder.dateDecodingStrategy = .custom { decoder in
            let text = try decoder.singleValueContainer().decode(String.self)
            guard let date = Date(roost: text) else {
                throw DecodingError.dataCorrupted(
                    .init(codingPath: decoder.codingPath, debugDescription: "\(text) is no time in ISO 8601"))
            }
            return date
        }
        return try decoder.decode(type, from: Data(view.bytes))
    }

    /// Returns the value of the first field with this key, or `nil` if there is none.
    public subscript(key: String) -> JSONValue? { view[key].map(JSONValue.init) }

    /// The values of an array; empty for other types. Each access parses the array again, so store the result if you
    /// need it more than once.
    public var elements: [JSONValue] { view.elements().map(JSONValue.init) }

    /// The value of a string; `nil` for other types.
    public var string: String? { view.exactString }

    /// The value of a number without a fraction; `nil` for other values.
    public var integer: Int? { view.integer.map(Int.init) }

    /// A JSON number, rounded to the nearest `Double`; `nil` for other types.
    public var double: Double? { view.double }

    /// The value of a boolean; `nil` for other types.
    public var bool: Bool? { view.bool }

    /// Whether the value is `null`.
    public var isNull: Bool { view.isNull }
}

extension JSONValue: Equatable {
    /// Whether two values are equal. Whitespace, the order of keys, and the notation of numbers and strings are
    /// ignored.
    public static func == (left: JSONValue, right: JSONValue) -> Bool { left.view.structurallyEquals(right.view) }
}

extension JSONValue: ExpressibleByStringLiteral, ExpressibleByIntegerLiteral, ExpressibleByFloatLiteral,
    ExpressibleByBooleanLiteral, ExpressibleByNilLiteral, ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral
{
    public init(stringLiteral value: String) { self.init { $0.string(value) } }

    public init(integerLiteral value: Int64) { self.init { $0.integer(value) } }

    public init(floatLiteral value: Double) { self.init { $0.double(value) } }

    public init(booleanLiteral value: Bool) { self.init { $0.bool(value) } }

    public init(nilLiteral: ()) { self.init { $0.null() } }

    public init(arrayLiteral elements: JSONValue...) {
        self.init { writer in
            writer.beginArray()
            for element in elements { writer.raw(element.view.bytes) }
            writer.endArray()
        }
    }

    public init(dictionaryLiteral members: (String, JSONValue)...) {
        self.init { writer in
            writer.beginObject()
            for (key, value) in members {
                writer.key(key)
                writer.raw(value.view.bytes)
            }
            writer.endObject()
        }
    }
}

// `Codable` support. The encoder receives the value's objects, arrays and scalars, not JSON text. So this works with
// encoders and decoders of any format.
extension JSONValue {
    private struct MemberKey: CodingKey {
        let stringValue: String
        var intValue: Int? { nil }
        init(stringValue: String) { self.stringValue = stringValue }
        init?(intValue: Int) { nil }
    }

    /// Decodes any JSON value.
    public init(from decoder: any Decoder) throws {
        if let object = try? decoder.container(keyedBy: MemberKey.self) {
            let members = try object.allKeys.map { ($0.stringValue, try object.decode(JSONValue.self, forKey: $0)) }
            self.init { writer in
                writer.beginObject()
                for (key, value) in members {
                    writer.key(key)
                    writer.raw(value.view.bytes)
                }
                writer.endObject()
            }
        } else if var array = try? decoder.unkeyedContainer() {
            var elements: [JSONValue] = []
            while !array.isAtEnd { elements.append(try array.decode(JSONValue.self)) }
            self.init { writer in
                writer.beginArray()
                for element in elements { writer.raw(element.view.bytes) }
                writer.endArray()
            }
        } else {
            let value = try decoder.singleValueContainer()
            if value.decodeNil() {
                self.init { $0.null() }
            } else if let bool = try? value.decode(Bool.self) {
                self.init { $0.bool(bool) }
            } else if let integer = try? value.decode(Int64.self) {
                self.init { $0.integer(integer) }
            } else if let double = try? value.decode(Double.self) {
                self.init { $0.double(double) }
            } else {
                let string = try value.decode(String.self)
                self.init { $0.string(string) }
            }
        }
    }

    /// Encodes the value as objects, arrays and scalars, rather than as one string of JSON text.
    public func encode(to encoder: any Encoder) throws {
        switch view.kind {
        case .object:
            var object = encoder.container(keyedBy: MemberKey.self)
            for (key, value) in view.members() {
                try object.encode(JSONValue(value), forKey: MemberKey(stringValue: key))
            }
        case .array:
            var array = encoder.unkeyedContainer()
            for element in view.elements() { try array.encode(JSONValue(element)) }
        case .null, .bool, .number, .string:
            var single = encoder.singleValueContainer()
            if view.isNull {
                try single.encodeNil()
            } else if let value = view.bool {
                try single.encode(value)
            } else if let value = view.integer {
                try single.encode(value)
            } else if let value = view.double {
                try single.encode(value)
            } else {
                try single.encode(view.exactString ?? description)
            }
        }
    }
}

extension Date {
    /// Parses a date and time in ISO 8601 format. Fractions of a second are optional.
    init?(roost text: String) {
        let style = Date.ISO8601FormatStyle(includingFractionalSeconds: text.contains("."))
        guard let date = try? style.parse(text) else { return nil }
        self = date
    }

    /// The time in the protocol's format.
    var roostText: String { formatted(Date.ISO8601FormatStyle(includingFractionalSeconds: true)) }
}

extension JSONValue {
    package static func text(_ value: String) -> JSONValue { JSONValue(stringLiteral: value) }

    package static func milliseconds(_ duration: Duration) -> JSONValue {
        JSONValue(integerLiteral: duration.wholeMilliseconds)
    }

    /// Creates an object. Fields whose value is `nil` are omitted.
    package static func object(_ members: [(String, JSONValue?)]) -> JSONValue {
        JSONValue { writer in
            writer.beginObject()
            for (key, value) in members {
                guard let value else { continue }
                writer.key(key)
                writer.raw(value.view.bytes)
            }
            writer.endObject()
        }
    }
}
