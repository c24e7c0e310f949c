/// Validates text against the grammar of RFC 8259 in one pass.
struct JSONScanner {
    let base: UnsafePointer<UInt8>
    /// The length of the text in bytes.
    let end: Int
    /// The maximum depth of arrays and objects.
    let depthLimit: Int
    /// The position of the next byte.
    var position = 0

    /// Whether an object starts at the current position.
    var isAtObject: Bool { position < end && base[position] == ASCII.openBrace }

    /// Validates a document: one value with optional whitespace around it. Returns the value's range and type.
    mutating func document() throws(JSONError) -> (Range<Int>, JSONView.Kind) {
        skipSpace()
        let start = position
        let kind = try value(depth: 0)
        let range = start..<position
        skipSpace()
        guard position == end else { throw .trailing(offset: position) }
        return (range, kind)
    }

    /// Validates the value at the current position, and returns its type.
    mutating func value(depth: Int) throws(JSONError) -> JSONView.Kind {
        switch try byte(.value) {
        case ASCII.quote:
            try string()
            return .string
        case ASCII.openBrace:
            try object(depth: depth &+ 1)
            return .object
        case ASCII.openBracket:
            try array(depth: depth &+ 1)
            return .array
        case ASCII.minus, ASCII.zero...ASCII.nine:
            try number()
            return .number
        case ASCII.t:
            try literal("true")
            return .bool
        case ASCII.f:
            try literal("false")
            return .bool
        case ASCII.n:
            try literal("null")
            return .null
        case let other:
            throw .unexpected(byte: other, offset: position, expected: .value)
        }
    }

    private mutating func object(depth: Int) throws(JSONError) {
        try object(depth: depth) { (scanner, _) throws(JSONError) in _ = try scanner.value(depth: depth) }
    }

    /// Validates the object at the current position.
    ///
    /// - Parameter member: called for each member, with the scanner at the member's value. The closure must validate
    ///   that value. `key` is the byte range of the member's key, without the quotes.
    @inline(__always)
    mutating func object(
        depth: Int, member: (inout JSONScanner, _ key: Range<Int>) throws(JSONError) -> Void
    ) throws(JSONError) {
        try enter(depth)
        if try byte(.keyOrBrace) == ASCII.closeBrace {
            position &+= 1
            return
        }
        var expected = JSONError.Expectation.keyOrBrace
        while true {
            guard try byte(expected) == ASCII.quote else { throw unexpected(expected) }
            let start = position &+ 1
            try string()
            let key = Range(uncheckedBounds: (start, position &- 1))
            skipSpace()
            guard try byte(.colon) == ASCII.colon else { throw unexpected(.colon) }
            position &+= 1
            skipSpace()
            try member(&self, key)
            skipSpace()
            switch try byte(.commaOrBrace) {
            case ASCII.comma: position &+= 1
            case ASCII.closeBrace:
                position &+= 1
                return
            default: throw unexpected(.commaOrBrace)
            }
            skipSpace()
            expected = .key
        }
    }

    private mutating func array(depth: Int) throws(JSONError) {
        try enter(depth)
        if try byte(.value) == ASCII.closeBracket {
            position &+= 1
            return
        }
        while true {
            _ = try value(depth: depth)
            skipSpace()
            switch try byte(.commaOrBracket) {
            case ASCII.comma: position &+= 1
            case ASCII.closeBracket:
                position &+= 1
                return
            default: throw unexpected(.commaOrBracket)
            }
            skipSpace()
        }
    }

    /// Skips an opening bracket or brace.
    private mutating func enter(_ depth: Int) throws(JSONError) {
        guard depth <= depthLimit else { throw .tooDeep(offset: position, limit: depthLimit) }
        position &+= 1
        skipSpace()
    }

    private mutating func number() throws(JSONError) {
        if base[position] == ASCII.minus { position &+= 1 }
        if try byte(.digit) == ASCII.zero {
            position &+= 1
        } else {
            try digits()
        }
        if position < end, base[position] == ASCII.point {
            position &+= 1
            try digits()
        }
        if position < end, base[position] | 0x20 == ASCII.e {
            position &+= 1
            let sign = try byte(.digit)
            if sign == ASCII.plus || sign == ASCII.minus { position &+= 1 }
            try digits()
        }
    }

    private mutating func digits() throws(JSONError) {
        guard ASCII.isDigit(try byte(.digit)) else { throw unexpected(.digit) }
        while position < end, ASCII.isDigit(base[position]) { position &+= 1 }
    }

    private mutating func literal(_ word: StaticString) throws(JSONError) {
        for index in 0..<word.utf8CodeUnitCount {
            guard try byte(.literal) == word.utf8Start[index] else { throw unexpected(.literal) }
            position &+= 1
        }
    }

    @inline(__always)
    mutating func skipSpace() {
        while position < end, ASCII.isSpace(base[position]) { position &+= 1 }
    }

    /// Returns the byte at the current position. Throws at the end of the text.
    @inline(__always)
    func byte(_ expected: JSONError.Expectation) throws(JSONError) -> UInt8 {
        guard position < end else { throw .endsEarly(offset: end, expected: expected) }
        return base[position]
    }

    /// Returns the error for the byte at the current position.
    func unexpected(_ expected: JSONError.Expectation) -> JSONError {
        .unexpected(byte: base[position], offset: position, expected: expected)
    }
}
