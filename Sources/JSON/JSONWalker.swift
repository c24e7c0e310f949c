/// Iterates over the elements or members of validated JSON text. Does not check the grammar again.
struct JSONWalker {
    /// The range and type of a value.
    struct Item {
        let range: Range<Int>
        let kind: JSONView.Kind
    }

    /// A member of an object: the range of its key without the quotes, and its value.
    struct Member {
        let key: Range<Int>
        let keyIsEscaped: Bool
        let value: Item
    }

    let base: UnsafePointer<UInt8>
    /// The position of the next byte.
    var position: Int
    /// The position just after the last byte of the JSON value.
    let end: Int

    /// Returns the next element of an array, or `nil` at its end. Call ``enter()`` before the first element.
    mutating func nextElement() -> Item? {
        skipSeparators()
        return base[position] == ASCII.closeBracket ? nil : value()
    }

    /// Returns the next member of an object, or `nil` at its end. Call ``enter()`` before the first member.
    @inline(__always)
    mutating func nextMember() -> Member? {
        skipSeparators()
        guard base[position] == ASCII.quote else { return nil }
        let start = position &+ 1
        let isEscaped = skipString()
        let key = Range(uncheckedBounds: (start, position &- 1))
        skipSeparators()
        return Member(key: key, keyIsEscaped: isEscaped, value: value())
    }

    /// Skips an opening bracket or brace.
    mutating func enter() { position &+= 1 }

    private mutating func value() -> Item {
        let start = position
        let kind = JSONView.Kind(firstByte: base[position])
        switch kind {
        case .string: skipString()
        case .object, .array: skipContainer()
        case .number, .bool, .null: skipWord()
        }
        return Item(range: Range(uncheckedBounds: (start, position)), kind: kind)
    }

    /// Skips a string. Returns whether it contains escapes.
    @discardableResult
    @inline(__always)
    private mutating func skipString() -> Bool {
        var isEscaped = false
        position = WordScan.firstDelimiter(base, from: position &+ 1, end: end)
        while base[position] == ASCII.backslash {
            isEscaped = true
            position = WordScan.firstDelimiter(base, from: position &+ 2, end: end)
        }
        position &+= 1
        return isEscaped
    }

    private mutating func skipContainer() {
        var depth = 0
        repeat {
            switch base[position] {
            case ASCII.quote:
                skipString()
                continue
            case ASCII.openBrace, ASCII.openBracket: depth &+= 1
            case ASCII.closeBrace, ASCII.closeBracket: depth &-= 1
            default: break
            }
            position &+= 1
        } while depth > 0
    }

    /// Skips a number or literal, which ends at a separator, a closing bracket or the end of the text.
    private mutating func skipWord() {
        while position < end, base[position] > ASCII.space, base[position] != ASCII.comma,
            base[position] | 0x20 != ASCII.closeBrace
        {
            position &+= 1
        }
    }

    /// Skips whitespace, commas and colons.
    @inline(__always)
    private mutating func skipSeparators() {
        while ASCII.isSpace(base[position]) || base[position] == ASCII.comma || base[position] == ASCII.colon {
            position &+= 1
        }
    }
}
