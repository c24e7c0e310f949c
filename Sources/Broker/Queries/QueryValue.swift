import JSON
import Model

/// A value in a result row, or the value of a parameter.
package enum QueryValue: Sendable, Hashable {
    case null
    case bool(Bool)
    case integer(Int64)
    case real(Double)
    case text(String)
    /// A JSON object or array, exactly as it appears in the message.
    case json([UInt8])
    case blob([UInt8])

    /// Compares texts by their bytes, as SQLite does. Swift's comparison is quadratic for runs of combining marks.
    package static func == (left: QueryValue, right: QueryValue) -> Bool {
        switch (left, right) {
        case (.null, .null): true
        case (.bool(let left), .bool(let right)): left == right
        case (.integer(let left), .integer(let right)): left == right
        case (.real(let left), .real(let right)): left == right
        case (.text(let left), .text(let right)): left.hasSameBytes(as: right)
        case (.json(let left), .json(let right)), (.blob(let left), .blob(let right)):
            left.count == right.count
                && left.withUnsafeBytes { first in right.withUnsafeBytes { ByteReader.areEqual(first, $0) } }
        default: false
        }
    }

    package func hash(into hasher: inout Hasher) {
        // The kind and the length keep a query from building many different rows with the same hash.
        func combine(kind: UInt8, _ bytes: UnsafeRawBufferPointer) {
            hasher.combine(kind)
            hasher.combine(bytes.count)
            hasher.combine(bytes: bytes)
        }
        switch self {
        case .null: hasher.combine(UInt8(0))
        case .bool(let value): hasher.combine(UInt8(value ? 1 : 2))
        case .integer(let value):
            hasher.combine(UInt8(3))
            hasher.combine(value)
        case .real(let value):
            hasher.combine(UInt8(4))
            hasher.combine(value)
        case .text(var text): text.withUTF8 { combine(kind: 5, UnsafeRawBufferPointer($0)) }
        case .json(let bytes): bytes.withUnsafeBytes { combine(kind: 6, $0) }
        case .blob(let bytes): bytes.withUnsafeBytes { combine(kind: 7, $0) }
        }
    }

    /// Converts a JSON value for SQL. SQL treats booleans as 1 and 0, and objects and arrays as text.
    package init(_ view: JSONView) {
        switch view.kind {
        case .null: self = .null
        case .bool: self = .bool(view.bool == true)
        case .number:
            if let integer = view.integer { self = .integer(integer) } else { self = .real(view.double ?? .infinity) }
        case .string: self = .text(view.exactString ?? "")
        case .object, .array: self = .json(Array(view.bytes))
        }
    }

    /// The size of the content in bytes. Even an empty value has a nonzero size, so a limit on bytes also limits the
    /// number of values.
    package var size: Int {
        switch self {
        case .null, .bool, .integer, .real: Self.smallestSize
        case .text(let text): max(Self.smallestSize, text.utf8.count)
        case .json(let bytes), .blob(let bytes): max(Self.smallestSize, bytes.count)
        }
    }

    /// The approximate memory that the value uses as an element of an array, in bytes.
    package var memorySize: Int {
        let inline = MemoryLayout<QueryValue>.stride
        switch self {
        case .null, .bool, .integer, .real: return inline
        case .text where size <= Self.longestInlineText: return inline
        case .text, .json, .blob: return inline + Self.allocationOverhead + size
        }
    }

    /// The approximate size of the value as JSON, in bytes.
    package var jsonSize: Int {
        switch self {
        case .null, .bool, .integer, .real, .json: return size
        case .blob: return size + size / 3
        case .text(var text): return size + text.withUTF8(Self.escapeBytes)
        }
    }

    /// The most bytes that JSON's escapes add to a text. A control character can become `\u0001`.
    private static func escapeBytes(in text: UnsafeBufferPointer<UInt8>) -> Int {
        var added = 0
        for byte in text {
            added &+= byte < 0x20 ? 5 : 0
            added &+= byte == UInt8(ascii: "\"") ? 1 : 0
            added &+= byte == UInt8(ascii: "\\") ? 1 : 0
        }
        return added
    }

    private static let smallestSize = 8
    /// Swift stores a string of up to this many bytes without an allocation.
    private static let longestInlineText = 15
    /// The bytes that an allocated string or array needs besides its content.
    private static let allocationOverhead = 48
}

extension JSONWriter {
    /// Writes a value as JSON. Infinities become null, and blobs become base64 text.
    package mutating func value(_ value: QueryValue) {
        switch value {
        case .null: null()
        case .bool(let bool): self.bool(bool)
        case .integer(let integer): self.integer(integer)
        case .real(let real): double(real)
        case .text(let text): string(text)
        case .json(let bytes): raw(bytes)
        case .blob(let bytes): string(base64Encode(bytes))
        }
    }
}
