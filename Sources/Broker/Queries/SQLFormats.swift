/// Checks the format strings of the SQL functions `printf()` and `format()`.
///
/// For `%.900000000c`, SQLite repeats a character 900 million times. This work cannot be interrupted, and SQLite's
/// length limit does not stop it. So `%c` with a precision is refused. A format that is not a string literal is refused
/// too, because it cannot be checked.
enum SQLFormats {
    private static let functions = ["printf", "format"]
    /// The characters that can appear between `%` and the conversion letter.
    private static let modifiers = Set("-+ #!,0123456789*.l".utf8)

    /// Checks the format strings in a statement's function calls.
    ///
    /// - Throws: an error that explains why a format string is not allowed.
    static func check(_ tokens: [SQLToken], of sql: [UInt8]) throws(SQLError) {
        for (index, token) in tokens.enumerated() where functions.contains(where: token.name.isSameSQLName) {
            let call = tokens[index...].prefix(4).dropFirst()
            guard call.count == 3, call[index + 1].isSign("("), !call[index + 2].isSign(")") else { continue }
            let (format, next) = (call[index + 2], call[index + 3])
            // The tokens of a string ('…') and of a blob (x'…') both start at the quote. To tell them apart, check for
            // an x before the quote.
            let isText =
                format.kind == .literal && sql[format.range.lowerBound] == UInt8(ascii: "'")
                && sql[format.range.lowerBound - 1] | 0x20 != UInt8(ascii: "x")
            guard isText, next.isSign(",") || next.isSign(")") else {
                throw SQLError(sentence: "the format of \(token.name)() must be a single string literal")
            }
            guard !repeatsCharacter(sql[format.range]) else {
                throw SQLError(sentence: "\(token.name)() cannot repeat a character: leave out the precision of %c")
            }
        }
    }

    /// Whether a format contains a `%c` with a precision.
    private static func repeatsCharacter(_ format: ArraySlice<UInt8>) -> Bool {
        var rest = format
        while let start = rest.firstIndex(of: UInt8(ascii: "%")) {
            let conversion = rest[(start + 1)...]
            let options = conversion.prefix { modifiers.contains($0) }
            rest = conversion[options.endIndex...]
            if options.contains(UInt8(ascii: ".")), rest.first == UInt8(ascii: "c") { return true }
            rest = rest.dropFirst()
        }
        return false
    }
}
