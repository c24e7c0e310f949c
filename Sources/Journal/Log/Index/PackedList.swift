import DequeModule
import Model

/// A list that compresses its elements in blocks. An element needs only a few bytes if its values are close to those of
/// its neighbours.
///
/// Appending takes constant time, and so does removing the first element. Reading an element also takes constant time,
/// until elements are removed from the middle. From then on, reading takes logarithmic time.
package struct PackedList<Element: Packable>: RandomAccessCollection, Sendable {
    /// The maximum number of elements in a block.
    static var blockSize: Int { 128 }

    /// The compressed blocks, each with the range of element numbers that it covers. An element's number is its index
    /// plus `packed.lowerBound`. Removing the first element shifts all indexes, but not the numbers.
    private var blocks = Deque<(numbers: Range<Int>, rows: PackedBlock)>()
    private var peak = PeakCount()
    /// The range of element numbers that are stored in compressed blocks. The element at index `i` has the number
    /// `packed.lowerBound + i`. Removing the first element increments `lowerBound`, even if the first block still
    /// stores that element.
    private var packed = 0..<0
    /// The newest elements, which are not compressed yet.
    private var tail = SmallArray<Element>()

    package init() {}

    package init(_ elements: some Sequence<Element>) {
        for element in elements { append(element) }
    }

    package var startIndex: Int { 0 }
    package var endIndex: Int { packed.count + tail.count }

    /// The approximate memory used by the elements, in bytes.
    package var byteCount: Int {
        blocks.reduce(tail.capacity * MemoryLayout<Element>.stride) { $0 + $1.rows.byteCount }
    }

    package subscript(index: Int) -> Element {
        get {
            guard index < packed.count else { return tail[index - packed.count] }
            let (block, row) = locate(index)
            return Element(columns: blocks[block].rows[row])
        }
        set {
            guard index < packed.count else { return tail[index - packed.count] = newValue }
            let (block, row) = locate(index)
            if blocks[block].rows.replace(row, with: newValue.columns) { return }
            var elements = Self.unpack(blocks[block])
            elements[row] = newValue
            blocks[block].rows = PackedBlock(elements[...])
        }
    }

    package mutating func append(_ element: Element) {
        tail.append(element)
        // `tail` holds the newest elements, which are not compressed yet. A short list compresses `tail` after only a
        // few elements, which saves memory. A long list waits until `tail` fills a whole block, which saves time.
        if tail.count >= Swift.min(Swift.max(packed.count / 8, 16), Self.blockSize) { packTail(keepingRest: true) }
    }

    package mutating func removeFirst() -> Element {
        guard !packed.isEmpty else { return tail.removeFirst() }
        let element = self[0]
        packed = packed.dropFirst()
        if blocks[0].numbers.upperBound == packed.lowerBound {
            blocks.removeFirst()
            peak.shrinkIfSparse(&blocks, keeping: 4)
        }
        return element
    }

    /// The indices of the elements that may match a search, from `start` on. A block is skipped if `mayMatch` returns
    /// false for it.
    package func indices(from start: Int = 0, inBlocksWhere mayMatch: (PackedBlock) -> Bool) -> some Sequence<Int> {
        var ranges: [Range<Int>] = []
        for (numbers, rows) in blocks where numbers.upperBound - packed.lowerBound > start && mayMatch(rows) {
            let first = Swift.max(start, numbers.lowerBound - packed.lowerBound)
            ranges.append(first..<numbers.upperBound - packed.lowerBound)
        }
        ranges.append((packed.count..<endIndex).clamped(to: start..<Int.max))
        return ranges.joined()
    }

    /// The longest prefix of `range` whose elements are compressed and match.
    ///
    /// - Parameters:
    ///   - allMatch: returns true if a block's bounds show that all its elements match.
    ///   - matches: gets an element's values in `columns`. No other column is unpacked.
    func prefix(
        of range: Range<Int>, columns: (Int, Int), allMatch: (PackedBlock) -> Bool, matches: (UInt64, UInt64) -> Bool
    ) -> Range<Int> {
        var end = range.lowerBound
        while end < Swift.min(range.upperBound, packed.count) {
            let (index, row) = locate(end)
            let (numbers, block) = blocks[index]
            let rows = (row..<numbers.count).prefix(range.upperBound - end)
            let count = allMatch(block) ? rows.count : block.countLeading(rows, columns: columns, where: matches)
            end += count
            if count < rows.count { break }
        }
        return range.lowerBound..<end
    }

    /// Like ``prefix(of:columns:allMatch:matches:)``, but at the end of `range`.
    func suffix(
        of range: Range<Int>, columns: (Int, Int), allMatch: (PackedBlock) -> Bool, matches: (UInt64, UInt64) -> Bool
    ) -> Range<Int> {
        var start = range.upperBound
        while start > range.lowerBound, start <= packed.count {
            let (index, row) = locate(start - 1)
            let block = blocks[index].rows
            let rows = (0..<row + 1).suffix(start - range.lowerBound).reversed()
            let count = allMatch(block) ? rows.count : block.countLeading(rows, columns: columns, where: matches)
            start -= count
            if count < rows.count { break }
        }
        return start..<range.upperBound
    }

    /// Whether `mayMatch` accepts a block, or `matches` accepts an element that is not in a block yet.
    func mayContain(inBlocksWhere mayMatch: (PackedBlock) -> Bool, matches: (Element) -> Bool) -> Bool {
        blocks.contains { mayMatch($0.rows) } || tail.contains(where: matches)
    }

    /// Counts the elements in `range` that match. If `allMatch` returns true for a block, its elements are counted
    /// without unpacking them.
    func countMatches(in range: Range<Int>, allMatch: (PackedBlock) -> Bool, matches: (Element) -> Bool) -> Int {
        var total = 0
        var start = range.lowerBound
        while start < range.upperBound {
            var end = range.upperBound
            var isWholeMatch = false
            if start < packed.count {
                let block = locate(start).block
                end = Swift.min(end, blocks[block].numbers.upperBound - packed.lowerBound)
                isWholeMatch = allMatch(blocks[block].rows)
            }
            if isWholeMatch {
                total += end - start
            } else {
                for index in start..<end where matches(self[index]) { total += 1 }
            }
            start = end
        }
        return total
    }

    /// Removes the elements at the given indices, which must ascend. Only the affected blocks and small adjacent blocks
    /// are recompressed.
    package mutating func remove(at indices: [Int]) {
        guard !indices.isEmpty else { return }
        let old = self
        self = PackedList()
        var removed = indices[...]
        func keep(_ range: Range<Int>, in list: inout PackedList) {
            for index in range {
                if removed.first == index { removed.removeFirst() } else { list.append(old[index]) }
            }
        }
        for (numbers, rows) in old.blocks {
            let range = numbers.lowerBound - old.packed.lowerBound..<numbers.upperBound - old.packed.lowerBound
            let isUntouched = range.lowerBound >= 0 && removed.first ?? .max >= range.upperBound
            if isUntouched, range.count >= Self.blockSize / 2 {
                packTail(keepingRest: false)
                append(rows, count: range.count)
            } else {
                keep(range.clamped(to: old.indices), in: &self)
            }
        }
        keep(old.packed.count..<old.endIndex, in: &self)
    }

    /// Compresses `tail`, the newest elements, into blocks. If the last block has room, fills that block first.
    ///
    /// - Parameter keepingRest: if true, fills only one block. The elements that do not fit stay in `tail`.
    private mutating func packTail(keepingRest: Bool) {
        guard !tail.isEmpty else { return }
        var rest = ArraySlice(tail)
        var earlier: (block: PackedBlock, rows: Range<Int>)?
        if let last = blocks.last, last.numbers.count < Self.blockSize {
            let kept = last.numbers.clamped(to: packed).count
            earlier = (blocks.removeLast().rows, (0..<last.numbers.count).suffix(kept))
            packed = packed.dropLast(kept)
        }
        repeat {
            let earlierCount = earlier?.rows.count ?? 0
            let rows = rest.prefix(Self.blockSize - earlierCount)
            append(PackedBlock(rows, after: earlier.take()), count: earlierCount + rows.count)
            rest = rest.dropFirst(rows.count)
        } while !rest.isEmpty && !keepingRest
        tail = SmallArray(rest)
    }

    private mutating func append(_ rows: PackedBlock, count: Int) {
        blocks.append((packed.upperBound..<packed.upperBound + count, rows))
        packed = packed.lowerBound..<packed.upperBound + count
    }

    private static func unpack(_ block: (numbers: Range<Int>, rows: PackedBlock)) -> [Element] {
        (0..<block.numbers.count).map { Element(columns: block.rows[$0]) }
    }

    private func locate(_ index: Int) -> (block: Int, row: Int) {
        precondition(index >= 0, "the index must not be negative")
        let number = packed.lowerBound + index
        // Guess the block by assuming that all earlier blocks are full. If the guess is wrong, use binary search.
        var (low, high) = ((number - blocks[0].numbers.lowerBound) / Self.blockSize, blocks.count - 1)
        while number >= blocks[low].numbers.upperBound {
            let middle = (low + high + 1) / 2
            if number < blocks[middle].numbers.lowerBound { high = middle - 1 } else { low = middle }
        }
        return (low, number - blocks[low].numbers.lowerBound)
    }
}

extension PackedList {
    /// Encodes the list without unpacking its blocks. ``init(from:valid:)`` reads it.
    package func encode(into writer: inout ByteWriter) {
        writer.varint(UInt64(blocks.count))
        for (numbers, rows) in blocks {
            writer.varint(UInt64(numbers.count))
            rows.encode(into: &writer)
        }
        if let first = blocks.first { writer.varint(UInt64(packed.lowerBound - first.numbers.lowerBound)) }
        writer.varint(UInt64(tail.count))
        for element in tail {
            let columns = element.columns
            for column in columns.indices { writer.varint(columns[column]) }
        }
    }

    /// - Parameter valid: the range of valid values for each column. Columns that are not listed are not checked.
    package init(from reader: inout ByteReader, valid: [ValidColumn]) throws(FormatError) {
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let rows = try reader.index(in: 1..<Self.blockSize + 1)
            append(try PackedBlock(from: &reader, rows: rows, valid: valid), count: rows)
        }
        if let first = blocks.first { packed = packed.dropFirst(try reader.index(in: first.numbers)) }
        for _ in 0..<(try reader.count(upTo: Self.blockSize)) {
            var columns = Packable.Columns(repeating: 0)
            for column in columns.indices { columns[column] = try reader.varint() }
            for (column, range) in valid where !range.contains(columns[column]) { throw .invalid("number in a list") }
            tail.append(Element(columns: columns))
        }
    }
}
