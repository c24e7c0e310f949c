import Model

/// Decodes a key in hexadecimal or base64 (RFC 4648 §4, with optional padding). Returns nil for anything else.
///
/// Hexadecimal is tried first. However, text of 44 characters is always read as base64, because that is the length of a
/// 32-byte key in base64.
func keyBytes(_ text: some StringProtocol) -> [UInt8]? {
    let characters = Array(text.utf8)
    if characters.count.isMultiple(of: 2), characters.count != 44, let bytes = hexadecimalBytes(characters) {
        return bytes
    }
    return base64Decode(characters)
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
