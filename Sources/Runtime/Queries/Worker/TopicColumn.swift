import Broker
import Dialects
import JSON
import Model

/// A message as a table row.
struct MessageRow {
    let time: HybridTime
    let offset: UInt64
    let partition: Partition
    let payload: [UInt8]
    let key: [UInt8]?
    let event: [UInt8]
    let user: [UInt8]
}

/// The part of a message that a column contains.
enum TopicColumn: Equatable {
    case key, value, offset, partition, timestamp, user, event, keySize, valueSize
    /// A field of the message. The paths are alternative spellings of the field, such as `userid` and `userId`. The
    /// column uses the first path that exists in the message.
    case field([FieldPath])
    /// A field of the key, if the key is JSON.
    case keyField([FieldPath])

    /// The columns that every topic has. `SELECT *` never includes `__keysize` and `__valuesize`.
    static let common: [(name: String, column: TopicColumn)] = [
        ("_key", .key), ("_value", .value), ("_offset", .offset), ("_partition", .partition),
        ("_timestamp", .timestamp), ("_user", .user), ("_event", .event), ("__keysize", .keySize),
        ("__valuesize", .valueSize),
    ]

    /// Whether this column holds the message field at `path`. The path must be spelled as in the messages (`userId`),
    /// even if the SQL statement spells it differently (`userid`).
    func isField(_ path: FieldPath) -> Bool {
        if case .field(let paths) = self { paths.last == path } else { false }
    }

    /// Whether `name` is one of the ``common`` columns, which every topic has.
    static func isCommon(_ name: String) -> Bool { common.contains { $0.name.isSameSQLName(as: name) } }

    /// Alternative names for some of the columns in ``common``. Clients of the Lenses SQL protocol use them.
    static let metadata: [(name: String, column: TopicColumn)] = [
        ("_meta.offset", .offset), ("_meta.partition", .partition), ("_meta.timestamp", .timestamp),
        ("_meta.__keysize", .keySize), ("_meta.__valuesize", .valueSize),
    ]
}

/// A value to pass to SQLite. Text is stored as a slice, to avoid copying it.
enum ColumnValue {
    case null
    case bool(Bool)
    case integer(Int64)
    case real(Double)
    case text(ArraySlice<UInt8>)
    /// An object or an array as JSON text.
    case json(ArraySlice<UInt8>)

    init(_ view: JSONView?) {
        guard let view else {
            self = .null
            return
        }
        switch view.kind {
        case .null: self = .null
        case .bool: self = .bool(view.bool == true)
        case .string: self = .text(view.stringBytes ?? [])
        case .object, .array: self = .json(view.bytes)
        case .number:
            if let integer = view.integer { self = .integer(integer) } else { self = .real(view.double ?? .infinity) }
        }
    }

    init(_ text: String) { self = .text(Array(text.utf8)[...]) }

    /// The hash for lookup indexes. Values that SQLite considers equal have the same hash, even if their types differ.
    /// Nil for NULL, because NULL is not equal to any value.
    var hash: Int? {
        switch self {
        case .null: return nil
        case .bool(let bool): return Self.hash(of: bool ? 1 : 0)
        case .integer(let integer): return Self.hash(of: Double(integer))
        case .real(let real): return Self.hash(of: real)
        case .text(let bytes), .json(let bytes):
            if let first = bytes.first, first <= UInt8(ascii: "9"),
                let number = Double(String(decoding: bytes, as: UTF8.self).filter { !$0.isWhitespace })
            {
                return Self.hash(of: number)
            }
            var hasher = Hasher()
            bytes.withUnsafeBytes { hasher.combine(bytes: $0) }
            return hasher.finalize()
        }
    }

    private static func hash(of number: Double) -> Int {
        var hasher = Hasher()
        hasher.combine(number == 0 ? 0 : number)
        return hasher.finalize()
    }
}

extension MessageRow {
    /// The value of a column.
    ///
    /// - Parameters:
    ///   - parsed: a cache for the parsed payload: nil if not parsed yet, `.some(nil)` if the payload is not JSON.
    ///   - numbersPartitions: whether the partition column returns a number instead of the partition's name.
    func value(of column: TopicColumn, parsed: inout JSONView??, numbersPartitions: Bool) -> ColumnValue {
        switch column {
        case .key: return keyValue
        case .value:
            // Objects and arrays can be returned without parsing them.
            if let first = payload.first, first == UInt8(ascii: "{") || first == UInt8(ascii: "[") {
                return .json(payload[...])
            }
            return ColumnValue(message(&parsed))
        case .offset: return .integer(Int64(clamping: offset))
        case .partition: return numbersPartitions ? .integer(partition.number) : ColumnValue(partition.description)
        case .timestamp: return ColumnValue(Timestamp.text(time.wall))
        case .user: return user.isEmpty ? .null : .text(user[...])
        case .event: return .text(event[...])
        case .keySize: return .integer(Int64(key?.count ?? 0))
        case .valueSize: return .integer(Int64(payload.count))
        case .field(let paths): return Self.first(paths, in: message(&parsed))
        case .keyField(let paths): return Self.first(paths, in: key.flatMap { try? JSONView(parsing: $0) })
        }
    }

    /// The key as JSON if it is a valid JSON object or array; otherwise as text.
    private var keyValue: ColumnValue {
        guard let key else { return .null }
        if let first = key.first, first == UInt8(ascii: "{") || first == UInt8(ascii: "["),
            (try? JSONView(parsing: key)) != nil
        {
            return .json(key[...])
        }
        return .text(key[...])
    }

    private func message(_ parsed: inout JSONView??) -> JSONView? {
        if let known = parsed { return known }
        let view = try? JSONView(parsing: payload)
        parsed = .some(view)
        return view
    }

    private static func first(_ paths: [FieldPath], in view: JSONView?) -> ColumnValue {
        for path in paths {
            if let found = path.value(in: view) { return ColumnValue(found) }
        }
        return .null
    }
}

/// Records which types of values occurred in a column. When SQLite sorts rows, it turns booleans into numbers, and
/// objects and arrays into text. This set is used to restore the original types afterwards.
struct ColumnKinds: OptionSet {
    let rawValue: UInt8

    static let bools = ColumnKinds(rawValue: 1)
    /// At least one value in the column was the number 0 or 1. After sorting, such a number can be mistaken for a
    /// boolean, because SQLite turns booleans into 0 and 1.
    static let bits = ColumnKinds(rawValue: 2)
    static let containers = ColumnKinds(rawValue: 4)
    /// At least one value in the column was a string that starts with `{` or `[`. After sorting, such a string can be
    /// mistaken for an object or array, because SQLite turns objects and arrays into text.
    static let similarTexts = ColumnKinds(rawValue: 8)

    init(rawValue: UInt8) { self.rawValue = rawValue }

    init(_ value: ColumnValue) {
        switch value {
        case .bool: self = .bools
        case .integer(0), .integer(1): self = .bits
        case .json: self = .containers
        case .text(let bytes) where Self.opens(bytes.first): self = .similarTexts
        case .null, .integer, .real, .text: self = []
        }
    }

    /// Whether a byte is `{` or `[`. The parameter is not a `Character`, because a character with many combining marks
    /// is very slow to compare (quadratic time).
    private static func opens(_ byte: UInt8?) -> Bool { byte == UInt8(ascii: "{") || byte == UInt8(ascii: "[") }

    /// Restores the type of a value that was originally a boolean or JSON. When SQLite sorts rows, it turns booleans
    /// into integers and JSON into text. If the original type is uncertain, the value is returned unchanged.
    func restored(_ value: QueryValue) -> QueryValue {
        switch value {
        case .integer(let integer) where (integer == 0 || integer == 1) && contains(.bools) && !contains(.bits):
            .bool(integer == 1)
        case .text(let text) where contains(.containers) && !contains(.similarTexts) && Self.opens(text.utf8.first):
            // Check that the text really is JSON. SQLite sometimes reports that a value comes from a topic's column
            // when it is in fact a string literal in the query, for example in `VALUES`.
            QueryValue.isValidJSON(Array(text.utf8)) ? .json(Array(text.utf8)) : value
        default: value
        }
    }
}

extension Partition {
    /// The partition as a number: the top 31 bits of a hash of its name. The hash is 64-bit FNV-1a
    /// (draft-eastlake-fnv).
    var number: Int64 {
        var hash: UInt64 = 0xCBF2_9CE4_8422_2325
        for byte in description.utf8 { hash = (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01B3 }
        return Int64(hash >> 33)
    }
}
