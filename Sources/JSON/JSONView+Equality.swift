extension JSONView {
    /// Whether two values are equal, regardless of how they are written.
    ///
    /// Numbers are compared by their exact decimal value (`1`, `1.0` and `10e-1` are equal), strings by code points
    /// after unescaping, arrays in order, and objects regardless of the order of keys. For each level of nesting, the
    /// cost is at most O(n log n) in the length of the text.
    package func structurallyEquals(_ other: JSONView) -> Bool {
        guard kind == other.kind else { return false }
        if bytes == other.bytes { return true }
        switch kind {
        case .null: return true
        case .bool: return bool == other.bool
        case .string: return stringBytes == other.stringBytes
        case .number: return DecimalNumber(bytes) == DecimalNumber(other.bytes)
        case .array:
            let (mine, theirs) = (elements(), other.elements())
            return mine.count == theirs.count && zip(mine, theirs).allSatisfy { $0.structurallyEquals($1) }
        case .object:
            let (mine, theirs) = (membersByKey(), other.membersByKey())
            return mine.count == theirs.count
                && zip(mine, theirs).allSatisfy { $0.key == $1.key && $0.value.structurallyEquals($1.value) }
        }
    }

    /// The members sorted by key. Members with equal keys keep their order.
    func membersByKey() -> [(key: ArraySlice<UInt8>, offset: Int, value: JSONView)] {
        rawMembers().sorted { left, right in
            if left.key == right.key { return left.offset < right.offset }
            return left.key.lexicographicallyPrecedes(right.key)
        }
    }
}

/// An exact JSON number: `digits` × 10^`exponent`. The digits neither start nor end with zero.
struct DecimalNumber: Equatable {
    private var isNegative = false
    private var digits: [UInt8] = []
    private var exponent = 0
    /// The original text of a number that cannot be normalized because its exponent has more than 18 digits. `nil` for
    /// all other numbers.
    private var unnormalizedText: [UInt8]?

    /// Parses a validated number.
    init(_ text: ArraySlice<UInt8>) {
        let mantissa = text.prefix { $0 | 0x20 != ASCII.e }
        var fractionCount = 0
        var isFraction = false
        for byte in mantissa {
            switch byte {
            case ASCII.minus: isNegative = true
            case ASCII.point: isFraction = true
            default:
                if isFraction { fractionCount += 1 }
                if byte != ASCII.zero || !digits.isEmpty { digits.append(byte) }
            }
        }
        guard !digits.isEmpty else {
            isNegative = false
            return
        }
        let written = text[mantissa.endIndex...].dropFirst()
        guard let power = Self.exponent(written) else {
            unnormalizedText = Array(text)
            return
        }
        exponent = power - fractionCount
        while digits.last == ASCII.zero {
            digits.removeLast()
            exponent += 1
        }
    }

    /// Appends the number in normalized form: the exponent, the sign, the digits and a terminator. Equal numbers
    /// produce the same bytes.
    func appendCanonicalForm(to bytes: inout [UInt8]) {
        withUnsafeBytes(of: exponent) { bytes += $0 }
        bytes.append(unnormalizedText != nil ? ASCII.e : isNegative ? ASCII.minus : ASCII.plus)
        bytes += unnormalizedText ?? digits
        bytes.append(0)
    }

    private static func exponent(_ written: ArraySlice<UInt8>) -> Int? {
        let isNegative = written.first == ASCII.minus
        let significant = written.drop { $0 == ASCII.minus || $0 == ASCII.plus || $0 == ASCII.zero }
        guard significant.count <= 18 else { return nil }
        let magnitude = significant.reduce(0) { $0 * 10 + Int($1 & 0x0F) }
        return isNegative ? -magnitude : magnitude
    }
}
