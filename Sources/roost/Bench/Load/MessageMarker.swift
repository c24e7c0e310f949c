import Glibc

/// The marker that identifies a benchmark message.
///
/// A message is a JSON string of the configured size: `"~SSSSNNNNNNNNxxxx…x!"`. `SSSS` identifies the stream (a pair of
/// publisher and topic), and `NNNNNNNN` is the sequence number, both in hexadecimal. The `~` makes the marker easy to
/// find in a frame of any protocol. The `!` shows that the message is complete.
enum MessageMarker {
    /// The minimum size of a message in bytes: the length of `"~SSSSNNNNNNNNx!"`, including the quotes.
    static let smallest = 17
    /// The maximum number of streams. A stream's index must fit in four hexadecimal digits.
    static let streamLimit = 1 << 16

    private static let tilde = UInt8(ascii: "~")
    private static let end = UInt8(ascii: "!")
    private static let digits = Array("0123456789abcdef".utf8)

    /// The template for all messages of a stream.
    static func message(stream: Int, size: Int) -> [UInt8] {
        precondition(size >= smallest && stream < streamLimit, "the marker does not fit into the message")
        var bytes = [UInt8](repeating: UInt8(ascii: "x"), count: size)
        bytes[0] = UInt8(ascii: "\"")
        bytes[1] = tilde
        for byteIndex in 0..<4 { bytes[2 + byteIndex] = digits[stream >> (12 - 4 * byteIndex) & 0xF] }
        bytes[size - 2] = end
        bytes[size - 1] = UInt8(ascii: "\"")
        number(0, in: &bytes, at: 1)
        return bytes
    }

    /// The index of the `~` that starts the marker in a publish payload.
    static func byteIndex(in bytes: [UInt8]) -> Int {
        guard let byteIndex = bytes.lastIndex(of: tilde) else { preconditionFailure("the payload has no marker") }
        return byteIndex
    }

    static func number(_ number: UInt32, in bytes: inout [UInt8], at byteIndex: Int) {
        for digit in 0..<8 { bytes[byteIndex + 5 + digit] = digits[Int(number >> UInt32(28 - 4 * digit) & 0xF)] }
    }

    /// A message that was found in a frame.
    struct Found {
        let stream: Int
        /// The message's number in its stream, from 0.
        let number: UInt32
        let end: Int
    }

    /// Finds the first complete message at or after `start`; nil if there is none.
    @inline(__always)
    static func find(in bytes: UnsafeRawBufferPointer, from start: Int, size: Int) -> Found? {
        var position = start
        while position + size - 2 <= bytes.count, let base = bytes.baseAddress,
            let hit = memchr(base + position, Int32(tilde), bytes.count - position)
        {
            let byteIndex = hit - UnsafeMutableRawPointer(mutating: base)
            // A complete message starts with `"~` and ends with `!"`, so the `!` is `size - 3` bytes after the `~`.
            let last = byteIndex + size - 3
            guard last < bytes.count else { return nil }
            if bytes[last] == end, let word = word(bytes, byteIndex + 1) {
                return Found(
                    stream: Int(word >> 32), number: UInt32(truncatingIfNeeded: word), end: last + 1)
            }
            position = byteIndex + 1
        }
        return nil
    }

    /// Parses twelve hexadecimal digits; nil if any digit is invalid.
    @inline(__always)
    private static func word(_ bytes: UnsafeRawBufferPointer, _ byteIndex: Int) -> UInt64? {
        var word: UInt64 = 0
        for offset in 0..<12 {
            let byte = bytes[byteIndex + offset]
            // `0` to `9`, then `a` to `f`.
            let value = byte < 0x3A ? byte &- 0x30 : byte &- 0x57
            guard value < 16 else { return nil }
            word = word << 4 | UInt64(value)
        }
        return word
    }
}
