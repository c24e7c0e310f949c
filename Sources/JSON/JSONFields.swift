/// The values of several keys of a JSON object. Finding them reads the text once, and allocates memory only for keys
/// with escapes.
///
/// The elements are in the order of the keys that were asked for. An element is `nil` if its key is missing.
package struct JSONFields: RandomAccessCollection, Sendable {
    /// The maximum number of keys.
    package static var limit: Int { 16 }

    /// Where the values are in the text.
    private struct Positions {
        // SIMD vectors serve as fixed-size arrays here. `InlineArray` is slower, because Swift 6.3 copies the whole
        // struct on each access to one.
        var starts = SIMD16<UInt32>.zero
        var ends = SIMD16<UInt32>.zero
        /// One bit for each key, set if the object has the key.
        var found = UInt16.zero
        /// The last key that was not asked for, without its quotes.
        var otherKey: Range<Int>?

        /// Stores the range of a key's value. Returns false if the key already has a value.
        @inline(__always)
        mutating func insert(_ range: Range<Int>, at index: Int) -> Bool {
            guard found &>> index & 1 == 0 else { return false }
            found |= 1 &<< index
            starts[index] = UInt32(range.lowerBound)
            ends[index] = UInt32(range.upperBound)
            return true
        }
    }

    private let text: [UInt8]
    private let positions: Positions
    package let endIndex: Int

    package var startIndex: Int { 0 }

    package subscript(index: Int) -> JSONView? {
        precondition(index >= 0 && index < endIndex, "index out of range")
        guard positions.found &>> index & 1 != 0 else { return nil }
        let (start, end) = (Int(positions.starts[index]), Int(positions.ends[index]))
        return JSONView(text: text, range: start..<end, kind: JSONView.Kind(firstByte: text[start]))
    }

    /// Whether the object has any of the requested keys in `names[index...]`.
    package func hasValue(from index: Int) -> Bool { positions.found >> index != 0 }

    /// One of the object's keys that was not asked for; nil if there is none. It is meant for error messages, so it is
    /// cut off after 40 bytes, and its escapes are not decoded.
    package var otherKey: String? {
        guard let range = positions.otherKey else { return nil }
        return String(decoding: text[range].prefix(40), as: UTF8.self)
    }

    private init(_ names: [StaticString], at positions: Positions, in text: [UInt8]) {
        self.text = text
        self.positions = positions
        endIndex = names.count
    }

    /// Looks up `names` in `object`, which must be an object. Throws if one of the keys occurs twice.
    init(_ names: [StaticString], in object: JSONView) throws(JSONError) {
        Self.checkLimits(names, object.text)
        var positions = Positions()
        try object.walk { (walker) throws(JSONError) in
            walker.enter()
            while let member = walker.nextMember() {
                let index: Int?
                if member.keyIsEscaped {
                    index = object.unescaped(member.key).withUnsafeBufferPointer { Self.index(of: $0, in: names) }
                } else {
                    let key = UnsafeBufferPointer(start: walker.base + member.key.lowerBound, count: member.key.count)
                    index = Self.index(of: key, in: names)
                }
                if index == nil { positions.otherKey = member.key }
                guard let index, !positions.insert(member.value.range, at: index) else { continue }
                throw .duplicateKey("\(names[index])", offset: member.key.lowerBound - 1)
            }
        }
        self.init(names, at: positions, in: object.text)
    }

    /// Validates a JSON object, and looks up keys in it and in one of its values. This reads the text once, whereas
    /// ``JSONView/init(parsing:depthLimit:)`` and two calls of ``JSONView/fields(_:)`` read it three times.
    ///
    /// - Parameters:
    ///   - innerNames: the keys to look up in the value of `names[innerIndex]`. All of them count as missing if that
    ///     value is missing or is not an object.
    ///   - body: receives the fields. They are not returned, because that would copy them several times.
    /// - Returns: whether `body` was called. It is not called if the text is not a valid object, if one of the keys
    ///   occurs twice, or if a key of the two objects has escapes. Use ``JSONView`` to parse such a text, or to get the
    ///   error.
    package static func parse(
        _ text: [UInt8], _ names: [StaticString], innerNames: [StaticString], at innerIndex: Int,
        _ body: (_ outer: JSONFields, _ inner: JSONFields) -> Void
    ) -> Bool {
        checkLimits(names, text)
        checkLimits(innerNames, text)
        var (outer, inner) = (Positions(), Positions())
        let isParsed = text.withUnsafeBufferPointer { buffer in
            guard let base = buffer.baseAddress else { return false }
            var scanner = JSONScanner(base: base, end: buffer.count, depthLimit: JSONView.defaultDepthLimit)
            scanner.skipSpace()
            guard scanner.isAtObject else { return false }
            do throws(JSONError) {
                try find(names, &scanner, depth: 1, into: &outer) { (scanner, index) throws(JSONError) in
                    guard index == innerIndex, scanner.isAtObject else { return false }
                    try find(innerNames, &scanner, depth: 2, into: &inner) { _, _ in false }
                    return true
                }
            } catch { return false }
            scanner.skipSpace()
            return scanner.position == scanner.end
        }
        if isParsed { body(JSONFields(names, at: outer, in: text), JSONFields(innerNames, at: inner, in: text)) }
        return isParsed
    }

    /// Validates the object at the scanner's position, and finds the keys listed in `names`. Throws if the object is
    /// invalid, if a listed key occurs twice, or if any key contains an escape sequence.
    ///
    /// - Parameter scanValue: lets the caller scan a value itself. It gets the key's index in `names`, or nil for an
    ///   unlisted key. It must validate the value and return true, or return false to leave that to this method.
    @inline(__always)
    private static func find(
        _ names: [StaticString], _ scanner: inout JSONScanner, depth: Int, into positions: inout Positions,
        scanValue: (inout JSONScanner, Int?) throws(JSONError) -> Bool
    ) throws(JSONError) {
        try scanner.object(depth: depth) { (scanner, range) throws(JSONError) in
            let key = UnsafeBufferPointer(start: scanner.base + range.lowerBound, count: range.count)
            let (index, start) = (index(of: key, in: names), scanner.position)
            // Give up if a key contains an escape sequence. This method compares raw bytes, so it would not notice that
            // `\u0069d` is the key `id`.
            guard index != nil || !key.contains(ASCII.backslash) else {
                throw .unexpected(byte: ASCII.backslash, offset: range.lowerBound, expected: .key)
            }
            if try !scanValue(&scanner, index) { _ = try scanner.value(depth: depth) }
            if index == nil { positions.otherKey = range }
            guard let index, !positions.insert(start..<scanner.position, at: index) else { return }
            throw .duplicateKey("\(names[index])", offset: range.lowerBound - 1)
        }
    }

    private static func checkLimits(_ names: [StaticString], _ text: [UInt8]) {
        precondition(names.count <= limit, "too many keys")
        precondition(text.count <= UInt32.max, "messages are far smaller than 4 GiB")
    }

    private static func index(of key: UnsafeBufferPointer<UInt8>, in names: [StaticString]) -> Int? {
        for index in names.indices where names[index].utf8CodeUnitCount == key.count {
            let name = names[index].utf8Start
            if key.indices.allSatisfy({ name[$0] == key[$0] }) { return index }
        }
        return nil
    }
}
