/// The four-byte key that a client XORs into the payload of a frame (RFC 6455 §5.3).
package struct MaskingKey: Equatable, Sendable {
    /// The key as a little-endian integer: the lowest 8 bits hold the byte that comes first on the wire.
    private let word: UInt32

    /// - Parameter bytes: the bytes in wire order. A client chooses random bytes for each frame.
    package init(_ bytes: (UInt8, UInt8, UInt8, UInt8)) {
        word = UInt32(bytes.0) | UInt32(bytes.1) << 8 | UInt32(bytes.2) << 16 | UInt32(bytes.3) << 24
    }

    /// Creates a key. The lowest 8 bits of `word` are the key's first byte on the wire.
    package init(word: UInt32) {
        self.word = word
    }

    /// The bytes in wire order.
    package var bytes: [UInt8] { (0..<4).map { UInt8(truncatingIfNeeded: word >> ($0 * 8)) } }

    /// The key of an unmasked frame.
    static let none = MaskingKey(word: 0)

    /// Returns the key to use after `count` more bytes of payload. This is the same key, rotated by `count` bytes.
    @inline(__always)
    func advanced(by count: Int) -> MaskingKey {
        let shift = UInt32(truncatingIfNeeded: count & 3) &* 8
        return MaskingKey(word: word &>> shift | word &<< (32 &- shift & 31))
    }

    /// Copies `count` bytes and XORs them with the key, eight at a time.
    /// - Returns: whether all resulting bytes are ASCII.
    @inline(__always)
    func apply(from source: UnsafeRawPointer, to target: UnsafeMutableRawPointer, count: Int) -> Bool {
        let wide = UInt64(word) | UInt64(word) << 32
        var seen: UInt64 = 0
        var position = 0
        while position &+ 8 <= count {
            let loaded = source.loadUnaligned(fromByteOffset: position, as: UInt64.self)
            let clear = UInt64(littleEndian: loaded) ^ wide
            seen |= clear
            target.storeBytes(of: clear.littleEndian, toByteOffset: position, as: UInt64.self)
            position &+= 8
        }
        while position < count {
            let key = UInt8(truncatingIfNeeded: wide &>> UInt64((position & 7) &* 8))
            let clear = source.load(fromByteOffset: position, as: UInt8.self) ^ key
            seen |= UInt64(clear)
            target.storeBytes(of: clear, toByteOffset: position, as: UInt8.self)
            position &+= 1
        }
        return seen & 0x8080_8080_8080_8080 == 0
    }
}
