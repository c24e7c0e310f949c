extension String {
    /// The approximate number of bytes that this string takes in a list of names.
    var memorySize: Int { utf8.count + Self.nameOverhead }

    /// The bytes that a name needs in addition to its text: the `String` itself and the header of its heap allocation.
    fileprivate static let nameOverhead = 48
}

extension [String] {
    /// The approximate memory that these names use, in bytes.
    var memorySize: Int { reduce(0) { $0 + $1.memorySize } }
}

extension RowReaders {
    /// What the list counts toward memory limits, in bytes. The overhead for each name also covers that of the list.
    var memorySize: Int { byteCount + count * String.nameOverhead }
}

extension RowVersion {
    /// The approximate memory that the readers and the former readers use, in bytes.
    var memorySize: Int {
        let current = readers?.memorySize ?? 0
        guard case .some(let earlier) = former else { return current }
        return current + earlier.memorySize
    }
}

/// Computes how much a row counts toward the node's limit on the number of rows. A row with a long key or many readers
/// counts as several rows.
package enum RowSize {
    /// A row counts as one extra row for every 256 bytes of memory used by its key and its readers' names.
    private static let bytesPerRow = 256

    /// How much a row counts toward the row limit; at least 1.
    ///
    /// When a client deletes a row, changes its value, or removes some of its readers, the current readers are copied
    /// to the list of former readers. The weight includes the memory for that copy in advance. So these writes never
    /// increase the weight.
    package static func weight(key: String, readers: RowReaders?, former: FormerReaders) -> Int {
        let current = readers?.memorySize ?? 0
        var size = key.memorySize + current
        switch former {
        case .everybody: break
        case .nobody: size += current
        case .some(let earlier):
            size += earlier.memorySize
            size += readers?.subtracting(earlier).memorySize ?? 0
        }
        return 1 + size / bytesPerRow
    }
}
