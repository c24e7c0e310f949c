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
        case (.text(let left), .text(let right)): left.utf8.elementsEqual(right.utf8)
        case (.json(let left), .json(let right)), (.blob(let left), .blob(let right)): left == right
        default: false
        }
    }

    package func hash(into hasher: inout Hasher) {
        switch self {
        case .null: hasher.combine(UInt8.max)
        case .bool(let value): hasher.combine(value)
        case .integer(let value): hasher.combine(value)
        case .real(let value): hasher.combine(value)
        case .text(let text): hasher.combine(Array(text.utf8))
        case .json(let bytes), .blob(let bytes): hasher.combine(bytes)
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

    /// The approximate memory use in bytes. Even an empty value has a nonzero size, so a limit on bytes also limits the
    /// number of values.
    package var size: Int {
        switch self {
        case .null, .bool, .integer, .real: Self.smallestSize
        case .text(let text): max(Self.smallestSize, text.utf8.count)
        case .json(let bytes), .blob(let bytes): max(Self.smallestSize, bytes.count)
        }
    }

    private static let smallestSize = 8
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
