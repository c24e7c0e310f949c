extension JSONView {
    /// The unescaped text of a string; `nil` for other types.
    ///
    /// Very long sequences of combining marks would make the text slow to compare and hash, so they are broken up with
    /// an invisible character.
    package var string: String? {
        range.count <= String.alwaysStreamSafeBytes ? exactString : exactString?.streamSafe
    }

    /// Like ``string``, but does not break up long sequences of combining marks (such as accents). Comparing or hashing
    /// such a sequence takes quadratic time.
    package var exactString: String? {
        guard kind == .string else { return nil }
        let content = range.lowerBound + 1..<range.upperBound - 1
        guard !hasEscapes(in: content) else { return String(decoding: unescaped(content), as: UTF8.self) }
        return text.withUnsafeBufferPointer {
            String(decoding: UnsafeBufferPointer(rebasing: $0[content]), as: UTF8.self)
        }
    }

    /// The unescaped text of a string in UTF-8; `nil` for other types. If there are no escapes, it is a slice of
    /// ``text``.
    package var stringBytes: ArraySlice<UInt8>? {
        guard kind == .string else { return nil }
        return unescaped(range.lowerBound + 1..<range.upperBound - 1)
    }

    /// Whether the value is a string that is equal to `literal`. Compares code points.
    package func isString(_ literal: StaticString) -> Bool {
        guard let bytes = stringBytes else { return false }
        return bytes.withUnsafeBufferPointer { content in
            literal.withUTF8Buffer { $0.elementsEqual(content) }
        }
    }

    /// Whether the value is a string that has no escapes, and exactly the bytes of `other`. Allocates no memory.
    package func isUnescapedString(_ other: String) -> Bool {
        guard kind == .string, range.count - 2 == other.utf8.count else { return false }
        let content = range.lowerBound + 1..<range.upperBound - 1
        var other = other
        let isEqual = other.withUTF8 { other in
            walk { walker in other.indices.allSatisfy { other[$0] == walker.base[content.lowerBound &+ $0] } }
        }
        return isEqual && !hasEscapes(in: content)
    }

    /// The number as an `Int64`, if it fits and has no fraction or exponent. `nil` for everything else, including `1.0`
    /// and `1e3`.
    package var integer: Int64? {
        guard let (isNegative, magnitude) = integerParts else { return nil }
        guard isNegative else { return Int64(exactly: magnitude) }
        return magnitude == Int64.min.magnitude ? .min : Int64(exactly: magnitude).map { -$0 }
    }

    /// Like ``integer``, but for an unsigned 64-bit integer.
    package var unsigned: UInt64? {
        guard let (isNegative, magnitude) = integerParts, !isNegative || magnitude == 0 else { return nil }
        return magnitude
    }

    /// The nearest `Double` to a number. `nil` for other types, and for numbers outside the range of `Double`.
    package var double: Double? {
        guard kind == .number else { return nil }
        guard let value = Double(String(decoding: bytes, as: UTF8.self)), value.isFinite else { return nil }
        return value
    }

    private var integerParts: (isNegative: Bool, magnitude: UInt64)? {
        guard kind == .number else { return nil }
        return walk { walker in
            let isNegative = walker.base[walker.position] == ASCII.minus
            var magnitude: UInt64 = 0
            for index in walker.position + (isNegative ? 1 : 0)..<walker.end {
                let byte = walker.base[index]
                guard ASCII.isDigit(byte) else { return nil }
                let (product, isTooLarge) = magnitude.multipliedReportingOverflow(by: 10)
                let (sum, isTooLargeNow) = product.addingReportingOverflow(UInt64(byte & 0x0F))
                guard !isTooLarge, !isTooLargeNow else { return nil }
                magnitude = sum
            }
            return (isNegative, magnitude)
        }
    }

    /// Returns the content of a string as UTF-8, with escapes decoded.
    func unescaped(_ content: Range<Int>) -> ArraySlice<UInt8> {
        guard hasEscapes(in: content) else { return text[content] }
        var result: [UInt8] = []
        result.reserveCapacity(content.count)
        appendUnescaped(content, to: &result)
        // `result` can be much shorter than its capacity: `\u0041` has six bytes, but decodes to one. Return a copy
        // without the spare capacity, because the memory limits would not account for that space.
        return result.withUnsafeBufferPointer { ArraySlice($0) }
    }

    /// Whether the content of a string contains a backslash.
    private func hasEscapes(in content: Range<Int>) -> Bool {
        // `firstDelimiter` finds quotes as well as backslashes. That does no harm, because a quote inside a string
        // always follows a backslash.
        walk { WordScan.firstDelimiter($0.base, from: content.lowerBound, end: content.upperBound) }
            < content.upperBound
    }

    /// Like ``unescaped(_:)``, but appends to a buffer that the caller can reuse.
    func appendUnescaped(_ content: Range<Int>, to result: inout [UInt8]) {
        var position = content.lowerBound
        while position < content.upperBound {
            let byte = text[position]
            position += 1
            if byte == ASCII.backslash {
                appendEscape(at: &position, to: &result)
            } else {
                result.append(byte)
            }
        }
    }

    /// Decodes an escape sequence, and appends the character to `result`. `position` starts at the byte after the
    /// backslash, and is moved past the sequence.
    private func appendEscape(at position: inout Int, to result: inout [UInt8]) {
        let letter = text[position]
        position += 1
        switch letter {
        case ASCII.b: result.append(0x08)
        case ASCII.f: result.append(0x0C)
        case ASCII.n: result.append(ASCII.newline)
        case ASCII.r: result.append(ASCII.carriageReturn)
        case ASCII.t: result.append(ASCII.tab)
        case ASCII.u:
            var scalar = UInt32(codeUnit(at: &position))
            if scalar & 0xF800 == 0xD800 {
                position += 2
                scalar = 0x10000 + ((scalar & 0x3FF) << 10) + UInt32(codeUnit(at: &position) & 0x3FF)
            }
            guard let character = Unicode.Scalar(scalar), let encoded = UTF8.encode(character) else {
                preconditionFailure("validated JSON text holds no unpaired surrogate")
            }
            result.append(contentsOf: encoded)
        default: result.append(letter)
        }
    }

    private func codeUnit(at position: inout Int) -> UInt16 {
        var unit: UInt16 = 0
        for _ in 0..<4 {
            guard let digit = ASCII.hexadecimal(text[position]) else {
                preconditionFailure("validated JSON text has four digits in every \\u escape")
            }
            unit = unit << 4 | digit
            position += 1
        }
        return unit
    }
}
