/// Searches strings eight bytes at a time.
///
/// The bit tricks are from "Bit Twiddling Hacks" (Sean Eron Anderson), *Determine if a word has a byte less than n*.
/// They can report false matches after the first real match in a word. That is harmless, because only the first match
/// is used.
enum WordScan {
    private static let ones: UInt64 = 0x0101_0101_0101_0101
    private static let highBits: UInt64 = 0x8080_8080_8080_8080

    /// Loads the eight bytes at `position`. The first byte is in the lowest bits.
    @inline(__always)
    static func load(_ base: UnsafePointer<UInt8>, at position: Int) -> UInt64 {
        UInt64(littleEndian: UnsafeRawPointer(base).loadUnaligned(fromByteOffset: position, as: UInt64.self))
    }

    @inline(__always)
    private static func zeros(_ word: UInt64) -> UInt64 { (word &- ones) & ~word & highBits }

    /// Returns the position of the first quote or backslash, or `end` if there is none.
    @inline(__always)
    static func firstDelimiter(_ base: UnsafePointer<UInt8>, from start: Int, end: Int) -> Int {
        var position = start
        while position &+ 8 <= end {
            let word = load(base, at: position)
            let hits = zeros(word ^ (ones &* 0x22)) | zeros(word ^ (ones &* 0x5C))
            if hits != 0 { return position &+ hits.trailingZeroBitCount / 8 }
            position &+= 8
        }
        while position < end, base[position] != ASCII.quote, base[position] != ASCII.backslash { position &+= 1 }
        return position
    }

    /// Returns the position of the first byte that JSON strings must escape: a quote, backslash or control character.
    /// Returns `end` if there is none.
    @inline(__always)
    static func firstEscaped(_ base: UnsafePointer<UInt8>, from start: Int, end: Int) -> Int {
        var position = start
        while position &+ 8 <= end {
            let word = load(base, at: position)
            let controls = (word &- (ones &* 0x20)) & ~word & highBits
            let hits = zeros(word ^ (ones &* 0x22)) | zeros(word ^ (ones &* 0x5C)) | controls
            if hits != 0 { return position &+ hits.trailingZeroBitCount / 8 }
            position &+= 8
        }
        while position < end {
            let byte = base[position]
            if byte == ASCII.quote || byte == ASCII.backslash || byte < 0x20 { break }
            position &+= 1
        }
        return position
    }

    /// Returns the position of the first quote, backslash, control character or non-ASCII byte, or `end` if there is
    /// none.
    @inline(__always)
    static func firstSpecial(_ base: UnsafePointer<UInt8>, from start: Int, end: Int) -> Int {
        var position = start
        while position &+ 8 <= end {
            let word = load(base, at: position)
            let controls = (word &- (ones &* 0x20)) & ~word
            let hits = zeros(word ^ (ones &* 0x22)) | zeros(word ^ (ones &* 0x5C)) | ((controls | word) & highBits)
            if hits != 0 { return position &+ hits.trailingZeroBitCount / 8 }
            position &+= 8
        }
        while position < end {
            let byte = base[position]
            if byte == ASCII.quote || byte == ASCII.backslash || byte < 0x20 || byte >= 0x80 { break }
            position &+= 1
        }
        return position
    }
}
