/// A validated JSON value. It is a slice of the original text, and is decoded only on access.
///
/// Copies share the text. ``bytes`` returns the value byte for byte as it was sent.
package struct JSONView: Sendable {
    /// The type of a value. The raw value is used in error messages.
    package enum Kind: String, Sendable {
        case object = "an object"
        case array = "an array"
        case string = "a string"
        case number = "a number"
        case bool = "a boolean"
        case null = "null"

        /// Determines the type of a JSON value from its first byte. The value must be valid JSON.
        @inline(__always)
        init(firstByte: UInt8) {
            switch firstByte {
            case ASCII.quote: self = .string
            case ASCII.openBrace: self = .object
            case ASCII.openBracket: self = .array
            case ASCII.n: self = .null
            case ASCII.t, ASCII.f: self = .bool
            default: self = .number
            }
        }
    }

    /// The whole text that contains the value.
    package let text: [UInt8]
    /// The value's range in ``text``, including its quotes or brackets, without surrounding whitespace.
    package let range: Range<Int>
    /// The value's type.
    package let kind: Kind

    /// `{}`, the default for optional objects.
    package static let emptyObject = JSONView(text: Array("{}".utf8), range: 0..<2, kind: .object)

    package static var defaultDepthLimit: Int { 64 }

    /// The highest depth limit. Use it for stored JSON, which may wrap a client's value in further levels.
    package static var maximumDepthLimit: Int { 512 }

    /// Validates `text`, which must contain exactly one JSON value.
    ///
    /// - Parameter depthLimit: the maximum depth of arrays and objects, at most 512. A scalar has depth 0. Default: 64.
    package init(parsing text: [UInt8], depthLimit: Int = JSONView.defaultDepthLimit) throws(JSONError) {
        precondition((0...Self.maximumDepthLimit).contains(depthLimit), "the scanner recurses, so depths are limited")
        let found = try text.withUnsafeBufferPointer { (buffer) throws(JSONError) -> (Range<Int>, Kind) in
            guard let base = buffer.baseAddress else { throw .endsEarly(offset: 0, expected: .value) }
            var scanner = JSONScanner(base: base, end: buffer.count, depthLimit: depthLimit)
            return try scanner.document()
        }
        self.init(text: text, range: found.0, kind: found.1)
    }

    /// Creates a view of text that is already validated.
    init(text: [UInt8], range: Range<Int>, kind: Kind) {
        self.text = text
        self.range = range
        self.kind = kind
    }

    /// The value exactly as it was sent.
    package var bytes: ArraySlice<UInt8> { text[range] }

    /// A copy of ``bytes``. Unlike that slice, the copy does not keep the whole JSON text in memory.
    package var copiedBytes: [UInt8] {
        text.withUnsafeBufferPointer { Array(UnsafeBufferPointer(rebasing: $0[range])) }
    }

    package var isNull: Bool { kind == .null }

    /// The value of a boolean; `nil` for other types.
    package var bool: Bool? { kind == .bool ? text[range.lowerBound] == ASCII.t : nil }

    /// Calls `body` with a ``JSONWalker`` that is positioned at the value's first byte.
    func walk<Result, Failure: Error>(
        _ body: (inout JSONWalker) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        try text.withUnsafeBufferPointer { (buffer) throws(Failure) -> Result in
            guard let base = buffer.baseAddress else { preconditionFailure("validated JSON text is never empty") }
            var walker = JSONWalker(base: base, position: range.lowerBound, end: range.upperBound)
            return try body(&walker)
        }
    }
}
