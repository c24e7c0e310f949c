import Model

/// Decodes a ``ChecksummedFile`` value by value, and keeps only a small part of the file in memory. A copy of the
/// reader continues from the same position.
struct ChecksummedFileReader: Sendable {
    /// How many bytes are read from the disk at once, unless one value is larger.
    private static let pieceSize = 256 << 10

    let version: UInt8
    private let storage: any Storage
    private let name: String
    private let size: Int
    /// The bytes that have been read but not decoded yet. They end at the position `end` of the file.
    private var window = ByteReader([UInt8]())
    private var end = ChecksummedFile.headerSize

    /// Opens a file, and verifies its header and its checksum.
    init(_ name: String, in storage: any Storage, magic: [UInt8], versions: ClosedRange<UInt8>) throws(LogError) {
        (self.name, self.storage) = (name, storage)
        let start: [UInt8]
        do {
            size = try storage.size(of: name)
            start = try storage.read(name, at: 0, count: ChecksummedFile.headerSize)
        } catch {
            throw .storage(error)
        }
        let header: ChecksummedFile.Header
        do { header = try ChecksummedFile.Header(start, fileSize: size, magic: magic, versions: versions) } catch {
            throw .format(file: name, error)
        }
        version = header.version
        var checksum: UInt32 = 0
        for position in stride(from: end, to: size, by: Self.pieceSize) {
            let piece = try bytes(at: position, count: Self.pieceSize)
            checksum = piece.withUnsafeBytes { CRC32C.checksum($0, after: checksum) }
        }
        guard checksum == header.checksum else { throw .format(file: name, .invalid("the checksum")) }
    }

    /// Decodes the next value. If `decode` fails, it is called again with more bytes, so it must have no side effects.
    mutating func next<Value>(_ decode: (inout ByteReader) throws(FormatError) -> Value) throws(LogError) -> Value {
        while true {
            var reader = window
            do {
                let value = try decode(&reader)
                window = reader
                return value
            } catch {
                guard end < size else { throw .format(file: name, error) }
            }
            let start = end - window.remaining
            let piece = try bytes(at: start, count: max(Self.pieceSize, 2 * window.remaining))
            (window, end) = (ByteReader(piece), start + piece.count)
        }
    }

    /// Decodes the number of elements in a list.
    mutating func count() throws(LogError) -> Int {
        try next { [size] reader throws(FormatError) in try reader.count(upTo: size) }
    }

    /// Throws if bytes are left after the last value.
    func requireEnd() throws(LogError) {
        guard end == size, window.isAtEnd else { throw .format(file: name, .invalid("trailing bytes")) }
    }

    private func bytes(at position: Int, count: Int) throws(LogError) -> [UInt8] {
        let wanted = min(count, size - position)
        let bytes: [UInt8]
        do { bytes = try storage.read(name, at: position, count: wanted) } catch { throw .storage(error) }
        guard bytes.count == wanted else { throw .format(file: name, .truncated) }
        return bytes
    }
}
