/// The field names that belong to the message columns of a result.
///
/// A `SELECT *` over a join merges the top-level fields of several messages into one object. A name belongs to the
/// first column whose topic has such a field. Later columns must use another name, even in rows where the first column
/// lacks the field. This way, a name means the same in every row.
///
/// The names are UTF-8 bytes, because hashing a `String` full of combining marks is slow.
package struct ReservedNames: Sendable {
    /// The approximate memory for one name, without its text, in bytes.
    private static let entryBytes = 96

    /// For each name, the index of the column that it belongs to.
    package private(set) var columns: [[UInt8]: Int] = [:]
    /// The approximate memory that the names use, in bytes.
    package private(set) var memorySize = 0

    package init() {}

    /// Reserves a name for a column, unless the name is already reserved.
    package mutating func reserve(_ name: [UInt8], for column: Int) {
        guard !contains(name) else { return }
        columns[name] = column
        memorySize += Self.entryBytes + name.count
    }

    /// Whether the name belongs to any column.
    package func contains(_ name: [UInt8]) -> Bool { columns[name] != nil }

    /// Whether the name belongs to a column that comes before `column`.
    package func contains(_ name: [UInt8], before column: Int) -> Bool { columns[name].map { $0 < column } ?? false }
}
