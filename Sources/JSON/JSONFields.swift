/// The values of several keys of a JSON object. Finding them reads the text once, and allocates memory only for keys
/// with escapes.
///
/// The elements are in the order of the keys that were asked for. An element is `nil` if its key is missing.
package struct JSONFields: RandomAccessCollection, Sendable {
    /// The maximum number of keys.
    package static var limit: Int { 16 }

    private let text: [UInt8]
    // The range of each value in `text`. These are vectors because Swift 6.3 copies the whole struct for each access to
    // an `InlineArray`.
    private let starts: SIMD16<UInt32>
    private let ends: SIMD16<UInt32>
    /// One bit for each key, set if the object has the key.
    private let found: UInt16
    package let endIndex: Int

    package var startIndex: Int { 0 }

    package subscript(index: Int) -> JSONView? {
        precondition(index >= 0 && index < endIndex, "index out of range")
        guard found &>> index & 1 != 0 else { return nil }
        let (start, end) = (Int(starts[index]), Int(ends[index]))
        return JSONView(text: text, range: start..<end, kind: JSONView.Kind(firstByte: text[start]))
    }

    /// Whether the object has any of the keys from `index` on.
    package func hasValue(from index: Int) -> Bool { found >> index != 0 }

    /// Looks up `names` in `object`, which must be an object. Throws if one of the keys occurs twice.
    init(_ names: [StaticString], in object: JSONView) throws(JSONError) {
        precondition(names.count <= Self.limit, "too many keys")
        precondition(object.text.count <= UInt32.max, "messages are far smaller than 4 GiB")
        text = object.text
        endIndex = names.count
        (starts, ends, found) = try object.walk { (walker) throws(JSONError) in
            var (starts, ends, found) = (SIMD16<UInt32>.zero, SIMD16<UInt32>.zero, UInt16.zero)
            walker.enter()
            while let member = walker.nextMember() {
                let index: Int?
                if member.keyIsEscaped {
                    index = object.unescaped(member.key).withUnsafeBufferPointer { Self.index(of: $0, in: names) }
                } else {
                    let key = UnsafeBufferPointer(start: walker.base + member.key.lowerBound, count: member.key.count)
                    index = Self.index(of: key, in: names)
                }
                guard let index else { continue }
                guard found &>> index & 1 == 0 else {
                    throw .duplicateKey("\(names[index])", offset: member.key.lowerBound - 1)
                }
                found |= 1 &<< index
                starts[index] = UInt32(member.value.range.lowerBound)
                ends[index] = UInt32(member.value.range.upperBound)
            }
            return (starts, ends, found)
        }
    }

    private static func index(of key: UnsafeBufferPointer<UInt8>, in names: [StaticString]) -> Int? {
        for index in names.indices where names[index].utf8CodeUnitCount == key.count {
            let name = names[index].utf8Start
            if key.indices.allSatisfy({ name[$0] == key[$0] }) { return index }
        }
        return nil
    }
}
