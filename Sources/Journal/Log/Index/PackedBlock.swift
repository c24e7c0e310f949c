import Model

/// A value that consists of up to ten numbers, so that a ``PackedList`` can compress it.
package protocol Packable: Sendable {
    /// The value as a row of numbers. Set unused columns to 0; they take no space once compressed.
    typealias Columns = InlineArray<10, UInt64>

    init(columns: Columns)
    var columns: Columns { get }
}

/// Rows of numbers in frame-of-reference encoding (Goldstein, Ramakrishnan and Shaft, "Compressing Relations and
/// Indexes", 1998).
///
/// The block stores the lowest number of each column once. A row stores only its differences from these minimums. Each
/// column uses as many bits as its largest difference needs. All rows have the same length, so each can be read
/// directly.
package struct PackedBlock: Sendable {
    private var lowest: Packable.Columns
    /// The width of each column in bits, from 0 to 64.
    private var widths = InlineArray<10, UInt8>(repeating: 0)
    private var rowWidth: UInt16 = 0
    private var words: [UInt64] = []

    /// - Parameter earlier: rows of another block, which come before `rows` in the new block.
    init(_ rows: ArraySlice<some Packable>, after earlier: (block: PackedBlock, rows: Range<Int>)? = nil) {
        lowest = Packable.Columns(repeating: .max)
        let earlierCount = earlier?.rows.count ?? 0
        let count = earlierCount + rows.count
        withUnsafeTemporaryAllocation(of: UInt64.self, capacity: lowest.count * count) { table in
            // Store the numbers column by column, so that each of the following loops is short and simple.
            if let earlier { earlier.block.unpack(earlier.rows, into: table, columnLength: count) }
            for (index, row) in rows.enumerated() {
                let columns = row.columns
                for column in columns.indices { table[column &* count &+ earlierCount &+ index] = columns[column] }
            }
            func numbers(in column: Int) -> UnsafeBufferPointer<UInt64> {
                UnsafeBufferPointer(rebasing: table[column * count..<(column + 1) * count])
            }
            for column in widths.indices {
                var (low, high) = (UInt64.max, UInt64.min)
                for number in numbers(in: column) {
                    if number < low { low = number }
                    if number > high { high = number }
                }
                lowest[column] = low
                widths[column] = UInt8(UInt64.bitWidth - (high &- low).leadingZeroBitCount)
                rowWidth += UInt16(widths[column])
            }
            // Reading a number always accesses two adjacent words, so allocate one extra word after the last row.
            words = [UInt64](repeating: 0, count: count * Int(rowWidth) / 64 + 2)
            var start = 0
            for column in widths.indices where widths[column] > 0 {
                insert(numbers(in: column), above: lowest[column], from: start)
                start += Int(widths[column])
            }
        }
    }

    /// Unpacks the values of `rows` into `table`, column by column. Column `n` starts at index `n * columnLength`.
    private func unpack(_ rows: Range<Int>, into table: UnsafeMutableBufferPointer<UInt64>, columnLength: Int) {
        let step = Int(rowWidth)
        var start = rows.lowerBound * step
        for column in widths.indices {
            let (lowest, mask, first) = (lowest[column], mask(column), column * columnLength)
            for index in 0..<rows.count {
                table[first &+ index] = mask == 0 ? lowest : lowest &+ (bits(from: start &+ index &* step) & mask)
            }
            start += Int(widths[column])
        }
    }

    /// Fills a column, which starts at the bit `start` of each row.
    private mutating func insert(_ numbers: UnsafeBufferPointer<UInt64>, above lowest: UInt64, from start: Int) {
        let step = Int(rowWidth)
        words.withUnsafeMutableBufferPointer { words in
            var bit = start
            for number in numbers {
                let bits = UInt128(number &- lowest) &<< UInt128(bit & 63)
                words[bit >> 6] |= UInt64(truncatingIfNeeded: bits)
                words[bit >> 6 + 1] |= UInt64(truncatingIfNeeded: bits &>> 64)
                bit &+= step
            }
        }
    }

    /// A lower and an upper bound for the values in a column.
    package func bounds(ofColumn column: Int) -> ClosedRange<UInt64> {
        lowest[column]...lowest[column] + min(mask(column), .max - lowest[column])
    }

    /// The approximate memory used by the block, in bytes.
    var byteCount: Int { MemoryLayout<Self>.stride + 48 + 8 * words.count }

    subscript(row: Int) -> Packable.Columns {
        var columns = lowest
        var bit = row * Int(rowWidth)
        for column in columns.indices where widths[column] > 0 {
            columns[column] = number(in: column, at: bit)
            bit += Int(widths[column])
        }
        return columns
    }

    /// Counts the rows until `matches` returns false. It gets a row's values in two columns, which is much faster than
    /// unpacking the row.
    func countLeading(
        _ rows: some Sequence<Int>, columns: (Int, Int), where matches: (UInt64, UInt64) -> Bool
    ) -> Int {
        let (first, second) = (start(ofColumn: columns.0), start(ofColumn: columns.1))
        var count = 0
        for row in rows {
            let bit = row * Int(rowWidth)
            guard matches(number(in: columns.0, at: bit + first), number(in: columns.1, at: bit + second)) else {
                break
            }
            count += 1
        }
        return count
    }

    /// The bit at which a column starts in each row.
    private func start(ofColumn column: Int) -> Int { (0..<column).reduce(0) { $0 + Int(widths[$1]) } }

    /// Replaces a row. Returns false, and changes nothing, if one of the new values does not fit into its column (see
    /// ``bounds(ofColumn:)``).
    mutating func replace(_ row: Int, with columns: Packable.Columns) -> Bool {
        for column in columns.indices where !bounds(ofColumn: column).contains(columns[column]) { return false }
        write(columns, at: row)
        return true
    }

    private mutating func write(_ columns: Packable.Columns, at row: Int) {
        var bit = row * Int(rowWidth)
        for column in columns.indices where widths[column] > 0 {
            let (word, shift) = (bit >> 6, UInt128(bit & 63))
            let others = pair(at: word) & ~(UInt128(mask(column)) &<< shift)
            let changed = others | UInt128(columns[column] &- lowest[column]) &<< shift
            words[word] = UInt64(truncatingIfNeeded: changed)
            words[word + 1] = UInt64(truncatingIfNeeded: changed &>> 64)
            bit += Int(widths[column])
        }
    }

    private func number(in column: Int, at bit: Int) -> UInt64 {
        lowest[column] &+ (bits(from: bit) & mask(column))
    }

    @inline(__always)
    private func bits(from bit: Int) -> UInt64 { UInt64(truncatingIfNeeded: pair(at: bit >> 6) &>> UInt128(bit & 63)) }

    private func pair(at word: Int) -> UInt128 { UInt128(words[word]) | UInt128(words[word + 1]) &<< 64 }

    private func mask(_ column: Int) -> UInt64 { ~(UInt64.max << widths[column]) }
}

extension PackedBlock {
    /// Encodes the block without unpacking it. ``init(from:rows:valid:)`` reads it.
    func encode(into writer: inout ByteWriter) {
        for column in widths.indices {
            writer.varint(lowest[column])
            writer.u8(widths[column])
        }
        writer.array(words)
    }

    /// Reads a block. Throws an error if a value is outside the range that `valid` gives for its column.
    init(from reader: inout ByteReader, rows: Int, valid: [ValidColumn]) throws(FormatError) {
        lowest = Packable.Columns(repeating: 0)
        for column in widths.indices {
            lowest[column] = try reader.varint()
            widths[column] = UInt8(try reader.count(upTo: UInt64.bitWidth))
            rowWidth += UInt16(widths[column])
        }
        words = try reader.array()
        guard words.count == rows * Int(rowWidth) / 64 + 2 else { throw .invalid("length of a block") }
        for (column, range) in valid {
            // If the column's bounds are within the valid range, there is no need to check each row.
            if range.contains(lowest[column]), range.contains(bounds(ofColumn: column).upperBound) { continue }
            let start = start(ofColumn: column)
            for row in 0..<rows where !range.contains(number(in: column, at: row * Int(rowWidth) + start)) {
                throw .invalid("number in a block")
            }
        }
    }
}

/// A column and its range of valid values, used to validate a file.
package typealias ValidColumn = (column: Int, range: Range<UInt64>)
