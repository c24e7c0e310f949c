import Broker

/// Makes the field names in a result row unique. For example, a second field named `id` becomes `id_1`.
///
/// Use the same instance for all rows of a result. Names are compared as bytes, because hashing a `String` with many
/// combining marks is slow.
struct LensesFieldNames {
    /// Maps each name in the current row to its highest number, for example `id` to 2 after `id_2`. The search for a
    /// free name continues from that number, so it stays fast even with thousands of duplicates.
    private var used: [[UInt8]: Int] = [:]
    /// Remembers where each series of reserved names ends. If `id_1` to `id_900` are reserved, it maps `id_1` to 901.
    /// Without it, every row would have to try all 900 names again. It has at most one entry for each reserved name.
    private var shortcuts: [[UInt8]: Int] = [:]
    /// The approximate memory that stays in use between rows, in bytes.
    private(set) var heldBytes = 0

    /// The approximate memory of one entry in `shortcuts`, without its name, in bytes.
    private static let shortcutBytes = 96

    /// Frees the names of the current row. Call this after each row.
    mutating func endRow() { used = [:] }

    /// Returns `name`, or a numbered name if the row already uses `name` or an earlier column has reserved it.
    mutating func unique(_ name: String, in column: Int, avoiding reserved: ReservedNames) -> String {
        let bytes = Array(name.utf8)
        guard used[bytes] != nil || reserved.contains(bytes, before: column) else {
            used[bytes] = 0
            return name
        }
        var (unique, number) = (bytes, used[bytes] ?? 0)
        repeat {
            (unique, number) = firstUnreserved(bytes, from: number + 1, reserved)
        } while used[unique] != nil
        used[bytes] = number
        used[unique] = 0
        return String(decoding: unique, as: UTF8.self)
    }

    /// Adds a number to `name`, as in `id_2`. Counts up from `start` until the resulting name is not in `reserved`.
    private mutating func firstUnreserved(
        _ name: [UInt8], from start: Int, _ reserved: ReservedNames
    ) -> (name: [UInt8], number: Int) {
        func numbered(_ number: Int) -> [UInt8] { name + Array("_\(number)".utf8) }
        let first = numbered(start)
        guard reserved.contains(first) else { return (first, start) }
        var number = shortcuts[first] ?? start
        while reserved.contains(numbered(number)) { number += 1 }
        if shortcuts.updateValue(number, forKey: first) == nil { heldBytes += Self.shortcutBytes + first.count }
        return (numbered(number), number)
    }
}
