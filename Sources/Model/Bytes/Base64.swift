/// Encodes bytes as base64 with padding (RFC 4648 §4).
package func base64Encode(_ bytes: [UInt8]) -> String {
    let alphabet = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/".utf8)
    var text: [UInt8] = []
    text.reserveCapacity((bytes.count + 2) / 3 * 4)
    for start in stride(from: 0, to: bytes.count, by: 3) {
        let count = min(3, bytes.count - start)
        var bits: UInt32 = 0
        for index in 0..<3 { bits = bits << 8 | (index < count ? UInt32(bytes[start + index]) : 0) }
        for index in 0..<4 {
            text.append(index <= count ? alphabet[Int(bits >> UInt32(18 - 6 * index) & 63)] : UInt8(ascii: "="))
        }
    }
    return String(decoding: text, as: UTF8.self)
}

/// Encodes bytes as base64url without padding (RFC 4648 §5).
package func base64URLEncode(_ bytes: [UInt8]) -> String {
    String(unsafeUninitializedCapacity: (bytes.count * 4 + 2) / 3) { text in
        var encoder = Base64URLEncoder(text)
        bytes.withUnsafeBytes { encoder.append($0) }
        return encoder.flush()
    }
}

/// Writes base64url without padding (RFC 4648 §5) into a buffer. The buffer must be large enough.
package struct Base64URLEncoder {
    private static let alphabet: StaticString = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    private let text: UnsafeMutableBufferPointer<UInt8>
    private var count = 0
    /// The lowest `held` bits of `bits` are not written yet.
    private var bits: UInt64 = 0
    private var held: UInt64 = 0

    package init(_ text: UnsafeMutableBufferPointer<UInt8>) { self.text = text }

    /// Appends bytes. The number of bytes appended so far must be a multiple of three.
    @inline(__always)
    package mutating func append(_ bytes: UnsafeRawBufferPointer) {
        var index = 0
        while index + 3 <= bytes.count {
            let high = UInt64(bytes[index]) << 8 | UInt64(bytes[index + 1])
            let group = high << 8 | UInt64(bytes[index + 2])
            write(group >> 18)
            write(group >> 12)
            write(group >> 6)
            write(group)
            index += 3
        }
        while index < bytes.count {
            bits = bits << 8 | UInt64(bytes[index])
            held += 2
            write(bits &>> held)
            index += 1
        }
    }

    /// Writes the remaining bits. Returns the total number of characters written, including those from earlier calls.
    @inline(__always)
    package mutating func flush() -> Int {
        if held > 0 { write(bits << (6 - held)) }
        held = 0
        return count
    }

    @inline(__always)
    private mutating func write(_ bits: UInt64) {
        text.initializeElement(at: count, to: Self.alphabet.utf8Start[Int(bits & 63)])
        count += 1
    }
}

/// Decodes base64 (RFC 4648 §4), with or without padding. Returns nil for an invalid character or length.
package func base64Decode(_ text: some BidirectionalCollection<UInt8>) -> [UInt8]? {
    let padding = text.suffix(2).reversed().prefix { $0 == UInt8(ascii: "=") }.count
    guard padding == 0 || text.count.isMultiple(of: 4) else { return nil }
    // Reuse the base64url decoder: swap `+` with `-` and `/` with `_`. The swap goes both ways, so `-` and `_`, which
    // are invalid in base64, are still rejected.
    return base64URLDecode(
        text.dropLast(padding).lazy.map { digit in
            switch digit {
            case UInt8(ascii: "+"): UInt8(ascii: "-")
            case UInt8(ascii: "-"): UInt8(ascii: "+")
            case UInt8(ascii: "/"): UInt8(ascii: "_")
            case UInt8(ascii: "_"): UInt8(ascii: "/")
            default: digit
            }
        })
}

/// Decodes base64url without padding. Returns nil for an invalid character or length.
package func base64URLDecode(_ text: some Sequence<UInt8>) -> [UInt8]? {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(text.underestimatedCount * 3 / 4)
    var bits: UInt32 = 0
    var held = 0
    for character in text {
        let value: UInt8
        switch character {
        case UInt8(ascii: "A")...UInt8(ascii: "Z"): value = character - UInt8(ascii: "A")
        case UInt8(ascii: "a")...UInt8(ascii: "z"): value = character - UInt8(ascii: "a") + 26
        case UInt8(ascii: "0")...UInt8(ascii: "9"): value = character - UInt8(ascii: "0") + 52
        case UInt8(ascii: "-"): value = 62
        case UInt8(ascii: "_"): value = 63
        default: return nil
        }
        bits = bits << 6 | UInt32(value)
        held += 6
        if held >= 8 {
            held -= 8
            bytes.append(UInt8(truncatingIfNeeded: bits >> UInt32(held)))
        }
    }
    guard held < 6, bits & ((1 << UInt32(held)) - 1) == 0 else { return nil }
    return bytes
}
