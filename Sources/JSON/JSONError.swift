/// The text is not valid JSON (RFC 8259), or not the JSON that the reader expects.
///
/// `offset` is the position of the error in bytes. ``description`` says what was found and what was expected.
package enum JSONError: Error, Equatable, Sendable, CustomStringConvertible {
    /// What the grammar allows at a position. The raw value is used in error messages.
    package enum Expectation: String, Sendable {
        case value = "a value"
        case key = "a key in double quotes"
        case keyOrBrace = "a key in double quotes or '}'"
        case colon = "':' after the key"
        case commaOrBrace = "',' or '}'"
        case commaOrBracket = "',' or ']'"
        case digit = "a digit"
        case closingQuote = "the closing '\"' of the string"
        case escape = "one of \" \\ / b f n r t u after '\\'"
        case hexadecimal = "four hexadecimal digits after '\\u'"
        case literal = "true, false or null"
    }

    /// The text ends too early.
    case endsEarly(offset: Int, expected: Expectation)
    /// A byte that the grammar does not allow at this position.
    case unexpected(byte: UInt8, offset: Int, expected: Expectation)
    /// A string contains an unescaped control character.
    case controlCharacter(byte: UInt8, offset: Int)
    /// A string contains invalid UTF-8: an overlong encoding, a surrogate, a value above U+10FFFF, or an incomplete
    /// character.
    case invalidUTF8(offset: Int)
    /// A `\u` escape is only half of a surrogate pair.
    case unpairedSurrogate(offset: Int)
    /// Arrays and objects are nested too deeply.
    case tooDeep(offset: Int, limit: Int)
    /// There is more text after the value.
    case trailing(offset: Int)
    /// An object has the same key twice, but the caller requires unique keys.
    case duplicateKey(String, offset: Int)
    /// The value has a different type than the reader expects.
    case wrongKind(found: JSONView.Kind, expected: JSONView.Kind, offset: Int)

    /// The position of the error in bytes.
    package var offset: Int {
        switch self {
        case .endsEarly(let offset, _), .unexpected(_, let offset, _), .controlCharacter(_, let offset),
            .invalidUTF8(let offset), .unpairedSurrogate(let offset), .tooDeep(let offset, _),
            .trailing(let offset), .duplicateKey(_, let offset), .wrongKind(_, _, let offset):
            offset
        }
    }

    /// The error message for the sender of the JSON.
    package var description: String {
        switch self {
        case .endsEarly(let offset, let expected):
            "the text ends at byte \(offset), expected \(expected.rawValue)"
        case .unexpected(let byte, let offset, let expected):
            "unexpected \(Self.name(of: byte)) at byte \(offset), expected \(expected.rawValue)"
        case .controlCharacter(let byte, let offset):
            "\(Self.name(of: byte)) in a string at byte \(offset), expected it escaped"
        case .invalidUTF8(let offset):
            "the string is not UTF-8 at byte \(offset), expected well-formed UTF-8"
        case .unpairedSurrogate(let offset):
            "half a surrogate pair at byte \(offset), expected a \\u high and a \\u low surrogate together"
        case .tooDeep(let offset, let limit):
            "arrays and objects nest too deeply at byte \(offset), expected at most \(limit) levels"
        case .trailing(let offset):
            "more text after the value at byte \(offset), expected its end"
        case .duplicateKey(let key, let offset):
            "the key \"\(key)\" occurs again at byte \(offset), expected it once"
        case .wrongKind(let found, let expected, let offset):
            "found \(found.rawValue) at byte \(offset), expected \(expected.rawValue)"
        }
    }

    private static func name(of byte: UInt8) -> String {
        guard byte > 0x20, byte < 0x7F else {
            let digits = String(byte, radix: 16, uppercase: true)
            return "byte 0x" + (digits.utf8.count == 1 ? "0" : "") + digits
        }
        return "'\(Character(Unicode.Scalar(byte)))'"
    }
}
