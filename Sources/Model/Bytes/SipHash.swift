/// A keyed hash function. An attacker who does not know the key cannot find collisions.
///
/// Swift's `Hasher` uses a new key in every process, so its hashes cannot be stored. With this type, the key can be
/// stored in a file together with the hashes. The algorithm is SipHash-2-4: Aumasson and Bernstein, "SipHash: a fast
/// short-input PRF", INDOCRYPT 2012.
package struct SipHash: Sendable {
    package struct Key: Equatable, Sendable {
        package let low: UInt64
        package let high: UInt64

        package init(low: UInt64, high: UInt64) {
            self.low = low
            self.high = high
        }

        /// A random key for this process.
        package static let ofProcess = Key(
            low: UInt64(bitPattern: Int64(1.hashValue)), high: UInt64(bitPattern: Int64(2.hashValue)))
    }

    private var state: (UInt64, UInt64, UInt64, UInt64)
    /// `tail` holds the bytes that do not fill a 64-bit word yet. `count` is the total number of bytes so far.
    private var tail: UInt64 = 0
    private var count: UInt64 = 0

    package init(key: Key) {
        state = (
            key.low ^ 0x736f_6d65_7073_6575, key.high ^ 0x646f_7261_6e64_6f6d, key.low ^ 0x6c79_6765_6e65_7261,
            key.high ^ 0x7465_6462_7974_6573
        )
    }

    package mutating func combine(_ bytes: UnsafeRawBufferPointer) {
        var index = 0
        while index < bytes.count {
            if count & 7 == 0, index + 8 <= bytes.count {
                compress(UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: index, as: UInt64.self)))
                (index, count) = (index + 8, count &+ 8)
                continue
            }
            tail |= UInt64(bytes[index]) << (8 * (count & 7))
            (index, count) = (index + 1, count &+ 1)
            if count & 7 == 0 {
                compress(tail)
                tail = 0
            }
        }
    }

    package mutating func combine(_ number: UInt64) { withUnsafeBytes(of: number.littleEndian) { combine($0) } }

    /// Adds a text and its length. Without the length, "ab" + "c" and "a" + "bc" would have the same hash.
    package mutating func combine(_ text: String) {
        var text = text
        text.withUTF8 { bytes in
            combine(UInt64(bytes.count))
            combine(UnsafeRawBufferPointer(bytes))
        }
    }

    package consuming func finalize() -> UInt64 {
        compress(tail | count << 56)
        state.2 ^= 0xFF
        for _ in 0..<4 { mix() }
        return state.0 ^ state.1 ^ state.2 ^ state.3
    }

    private mutating func compress(_ word: UInt64) {
        state.3 ^= word
        mix()
        mix()
        state.0 ^= word
    }

    private mutating func mix() {
        state.0 &+= state.1
        state.2 &+= state.3
        state.1 = Self.rotate(state.1, 13) ^ state.0
        state.3 = Self.rotate(state.3, 16) ^ state.2
        state.0 = Self.rotate(state.0, 32)
        state.2 &+= state.1
        state.0 &+= state.3
        state.1 = Self.rotate(state.1, 17) ^ state.2
        state.3 = Self.rotate(state.3, 21) ^ state.0
        state.2 = Self.rotate(state.2, 32)
    }

    private static func rotate(_ word: UInt64, _ bits: UInt64) -> UInt64 { word << bits | word >> (64 - bits) }
}
