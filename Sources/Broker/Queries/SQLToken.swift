/// A word or symbol of an SQL text.
struct SQLToken {
    enum Kind: Equatable {
        /// A keyword or an identifier without quotes.
        case word
        /// An identifier in `"…"`, `` `…` `` or `[…]`.
        case quoted
        /// A number, a string, or a blob such as `x'…'`.
        case literal
        /// `?`, `?1`, `:name`, `@name` or `$name`.
        case parameter
        case sign(UInt8)
    }

    let kind: Kind
    /// The position in the UTF-8 text.
    let range: Range<Int>
    /// For a quoted identifier, the text between the quotes. For a word, the word as written. Empty for other tokens.
    let name: String

    /// Whether the token is enclosed in square brackets. Such a token is a quoted identifier, unless it directly
    /// follows a field: in `tags[1]`, it is an array index.
    let isInBrackets: Bool

    func isSign(_ sign: Unicode.Scalar) -> Bool { kind == .sign(UInt8(ascii: sign)) }

    /// If the token is a word that matches a keyword, that keyword in upper case. Otherwise empty.
    let keyword: String

    init(kind: Kind, range: Range<Int>, name: String = "", isInBrackets: Bool = false) {
        self.kind = kind
        self.isInBrackets = isInBrackets
        self.range = range
        self.name = name
        // Only ASCII words can be keywords. Without this check, `uppercased()` would turn `lımıt` (with a dotless i)
        // into `LIMIT`.
        let mayBeKeyword = kind == .word && name.utf8.count <= Self.longestKeyword && name.utf8.allSatisfy { $0 < 0x80 }
        let capitals = mayBeKeyword ? name.uppercased() : ""
        keyword = Self.keywords.contains(capitals) ? capitals : ""
    }

    private static let longestKeyword = 17

    /// All keywords that ``SQLParser`` recognizes.
    private static let keywords: Set<String> = SQLParser.operators.union([
        "AS", "COLLATE", "CURRENT_DATE", "CURRENT_TIME", "CURRENT_TIMESTAMP", "DISTINCT", "END", "EXCEPT", "FALSE",
        "FROM", "GROUP", "HAVING", "INTERSECT", "ISNULL", "JOIN", "LIMIT", "NATURAL", "NOTNULL", "NULL", "ON", "ORDER",
        "SELECT", "TRUE", "UNION", "USING", "VALUES", "WHERE", "WINDOW", "WITH",
    ])
}

/// Splits an SQL text into tokens in the same way as SQLite. Comments and spaces are skipped.
///
/// The rules must match SQLite's `tokenize.c` exactly. Otherwise, a client could write SQL that SQLite runs but that
/// our checks do not see.
struct SQLScanner {
    private let text: [UInt8]
    private var position = 0
    private(set) var tokens: [SQLToken] = []

    /// Splits an SQL text into tokens.
    ///
    /// - Throws: an error if a quote is not closed, or if SQLite would split the text differently than this scanner
    ///   does.
    static func tokens(of text: [UInt8]) throws(SQLError) -> [SQLToken] {
        // SQLite ignores everything after a zero byte, even inside a quote or a comment.
        if let position = text.firstIndex(of: 0) {
            throw SQLError(sentence: "the query has U+0000 at byte \(position): use char(0) or a parameter instead")
        }
        var scanner = SQLScanner(text: text)
        while try scanner.step() {}
        return scanner.tokens
    }

    private init(text: [UInt8]) {
        self.text = text
    }

    private func byte(_ offset: Int = 0) -> UInt8? {
        position + offset < text.count ? text[position + offset] : nil
    }

    private mutating func step() throws(SQLError) -> Bool {
        guard let first = byte() else { return false }
        switch first {
        case 0x09...0x0D, 0x20: position += 1
        case 0xEF where byte(1) == 0xBB && byte(2) == 0xBF: position += 3  // A byte order mark counts as a space.
        case UInt8(ascii: "-") where byte(1) == UInt8(ascii: "-"):
            while let next = byte(), next != 0x0A { position += 1 }
        case UInt8(ascii: "/") where byte(1) == UInt8(ascii: "*"): skipComment()
        case UInt8(ascii: "'"): try quoted(.literal, closing: first)
        case UInt8(ascii: "\""), UInt8(ascii: "`"): try quoted(.quoted, closing: first)
        case UInt8(ascii: "["): try quoted(.quoted, closing: UInt8(ascii: "]"))
        case UInt8(ascii: "x"), UInt8(ascii: "X"):
            if byte(1) == UInt8(ascii: "'") {
                position += 1
                try quoted(.literal, closing: UInt8(ascii: "'"))
            } else {
                scanToken(.word) { Self.isInWord($0) }
            }
        case UInt8(ascii: "?"): scanToken(.parameter) { Self.isDigit($0) }
        case UInt8(ascii: ":"), UInt8(ascii: "@"), UInt8(ascii: "$"), UInt8(ascii: "#"):
            scanToken(.parameter) { Self.isInWord($0) }
            // Refuse `(` directly after a parameter name. SQLite would treat `$name(…)` as one Tcl-style variable name,
            // including any quotes inside the parentheses.
            guard byte() != UInt8(ascii: "(") else {
                throw SQLError(sentence: "the \"(\" at byte \(position) must not follow a parameter")
            }
        case UInt8(ascii: "."):
            // A dot followed by a digit normally starts a number (`.5`). But after a word or a quoted name (`t.5`),
            // this scanner makes the dot a separate token.
            let followsName = tokens.last.map { $0.kind == .word || $0.kind == .quoted } ?? false
            if let next = byte(1), Self.isDigit(next), !followsName { number() } else { sign(first) }
        case _ where Self.isDigit(first): number()
        case _ where Self.isInWord(first): scanToken(.word) { Self.isInWord($0) }
        default: sign(first)
        }
        return true
    }

    private mutating func sign(_ byte: UInt8) {
        tokens.append(SQLToken(kind: .sign(byte), range: position..<position + 1))
        position += 1
    }

    private mutating func scanToken(_ kind: SQLToken.Kind, while isPart: (UInt8) -> Bool) {
        let start = position
        position += 1
        while let next = byte(), isPart(next) { position += 1 }
        let name = kind == .word ? String(decoding: text[start..<position], as: UTF8.self) : ""
        tokens.append(SQLToken(kind: kind, range: start..<position, name: name))
    }

    private mutating func number() {
        let start = position
        let isHexadecimal = byte() == UInt8(ascii: "0") && (byte(1) ?? 0) | 0x20 == UInt8(ascii: "x")
        while let next = byte() {
            // SQLite ends a hexadecimal number at its last digit, so `0x1ORDER` is a number and a keyword.
            if isHexadecimal, position > start + 2, !Character(Unicode.Scalar(next)).isHexDigit { break }
            let isExponentSign =
                (next == UInt8(ascii: "+") || next == UInt8(ascii: "-"))
                && text[position - 1] | 0x20 == UInt8(ascii: "e")
                && position > start && !isHexadecimal
            guard Self.isInWord(next) || next == UInt8(ascii: ".") || isExponentSign else { break }
            position += 1
        }
        tokens.append(SQLToken(kind: .literal, range: start..<position))
    }

    private mutating func quoted(_ kind: SQLToken.Kind, closing: UInt8) throws(SQLError) {
        let start = position
        var name: [UInt8] = []
        position += 1
        while true {
            guard let next = byte() else {
                throw SQLError(sentence: "the quote at byte \(start) is never closed")
            }
            position += 1
            if next == closing {
                // A doubled quote stands for the quote itself. This does not apply to brackets.
                guard closing != UInt8(ascii: "]"), byte() == closing else { break }
                position += 1
            }
            name.append(next)
        }
        let identifier = kind == .quoted ? String(decoding: name, as: UTF8.self) : ""
        tokens.append(
            SQLToken(
                kind: kind, range: start..<position, name: identifier, isInBrackets: closing == UInt8(ascii: "]")))
    }

    private mutating func skipComment() {
        position += 2
        while position < text.count {
            if byte() == UInt8(ascii: "*"), byte(1) == UInt8(ascii: "/") {
                position += 2
                return
            }
            position += 1
        }
    }

    private static func isDigit(_ byte: UInt8) -> Bool { byte >= UInt8(ascii: "0") && byte <= UInt8(ascii: "9") }

    private static func isInWord(_ byte: UInt8) -> Bool {
        isDigit(byte) || byte == UInt8(ascii: "_") || byte == UInt8(ascii: "$") || byte >= 0x80
            || (byte | 0x20 >= UInt8(ascii: "a") && byte | 0x20 <= UInt8(ascii: "z"))
    }
}

/// Why a text is not a valid query.
struct SQLError: Error {
    /// An explanation for the user.
    let sentence: String
}
