import Model

/// Decodes a key in hexadecimal or base64 (RFC 4648 §4, with optional padding). Returns nil for anything else.
///
/// Text that is valid in both is read as hexadecimal, unless it has 44 characters, the length of 32 bytes in base64.
func keyBytes(_ text: some StringProtocol) -> [UInt8]? {
    let characters = Array(text.utf8)
    if characters.count.isMultiple(of: 2), characters.count != 44, let bytes = hexadecimalBytes(characters) {
        return bytes
    }
    return base64Bytes(characters)
}

private func hexadecimalBytes(_ characters: [UInt8]) -> [UInt8]? {
    var bytes: [UInt8] = []
    for start in stride(from: 0, to: characters.count, by: 2) {
        guard let high = digit(characters[start]), let low = digit(characters[start + 1]) else { return nil }
        bytes.append(high << 4 | low)
    }
    return bytes
}

private func digit(_ character: UInt8) -> UInt8? {
    switch character {
    case UInt8(ascii: "0")...UInt8(ascii: "9"): character - UInt8(ascii: "0")
    case UInt8(ascii: "a")...UInt8(ascii: "f"): character - UInt8(ascii: "a") + 10
    case UInt8(ascii: "A")...UInt8(ascii: "F"): character - UInt8(ascii: "A") + 10
    default: nil
    }
}

private func base64Bytes(_ characters: [UInt8]) -> [UInt8]? {
    let padding = characters.reversed().prefix { $0 == UInt8(ascii: "=") }.count
    let digits = characters.dropLast(padding)
    guard padding <= 2, !digits.isEmpty, digits.count % 4 != 1 else { return nil }
    guard padding == 0 || (digits.count + padding) % 4 == 0 else { return nil }
    // Translate to base64url to reuse its decoder. Also map `-` and `_` to `+` and `/`, so that the decoder rejects
    // them.
    let swapped = Dictionary(uniqueKeysWithValues: zip("+/-_".utf8, "-_+/".utf8))
    return base64URLDecode(digits.map { swapped[$0] ?? $0 })
}
