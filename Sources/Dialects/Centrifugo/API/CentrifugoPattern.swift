/// A pattern for channel names: `*` matches any text, and `?` one character. The empty pattern matches all names.
struct CentrifugoPattern {
    private let pattern: [Unicode.Scalar]

    /// The maximum length in bytes.
    private static let limit = 255

    init(_ text: String) throws(CentrifugoError) {
        guard text.utf8.count <= Self.limit, !text.utf8.contains(where: "[{\\".utf8.contains) else {
            throw CentrifugoError(
                .badRequest, "\"pattern\" may have at most \(Self.limit) bytes, and only * and ? as wildcards")
        }
        pattern = text.isEmpty ? ["*"] : Array(text.unicodeScalars)
    }

    func matches(_ name: String) -> Bool {
        var (pattern, name) = (pattern[...], Array(name.unicodeScalars)[...])
        // After a mismatch, backtrack: let the last `*` match one more character.
        var retry: (pattern: ArraySlice<Unicode.Scalar>, name: ArraySlice<Unicode.Scalar>)?
        while let character = name.first {
            switch pattern.popFirst() {
            case "*": retry = (pattern, name)
            case "?", character: name.removeFirst()
            default:
                guard let last = retry else { return false }
                (pattern, name) = (last.pattern, last.name.dropFirst())
                retry = (pattern, name)
            }
        }
        return pattern.allSatisfy { $0 == "*" }
    }
}
