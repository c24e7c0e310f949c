/// The headers of an HTTP/1 message, in order. Header names are case-insensitive.
///
/// Browsers send many headers that Roost never reads, so a value is converted to a `String` only on request.
package struct HeaderFields: Equatable, Sendable {
    /// The byte ranges of one header's name and value.
    struct Field: Equatable {
        let name: Range<Int>
        /// The value without surrounding whitespace.
        let value: Range<Int>
    }

    private let head: [UInt8]
    private let fields: [Field]

    init(_ fields: [Field], in head: [UInt8]) {
        self.fields = fields
        self.head = head
    }

    /// The number of headers.
    package var count: Int { fields.count }

    /// Returns the number of headers with this name.
    func count(of name: StaticString) -> Int { fields.count { matches($0.name, name) } }

    /// Returns the value of the first header with this name, or `nil` if there is none.
    package subscript(name: StaticString) -> String? { fields.first { matches($0.name, name) }.map { text($0.value) } }

    /// Returns the value of the header with this name, or `nil` if the header is missing or repeated.
    func only(_ name: StaticString) -> String? { count(of: name) == 1 ? self[name] : nil }

    /// Returns the values of all headers with this name.
    package func all(_ name: StaticString) -> [String] {
        fields.compactMap { matches($0.name, name) ? text($0.value) : nil }
    }

    /// Returns the items of a comma-separated list, which may span several headers (RFC 9110 §5.6.1). Empty items are
    /// left out.
    package func list(_ name: StaticString) -> [String] {
        fields.filter { matches($0.name, name) }.flatMap(items).map(text)
    }

    /// Whether a list such as `Connection: keep-alive, Upgrade` contains `token`, ignoring case.
    package func list(_ name: StaticString, contains token: StaticString) -> Bool {
        for field in fields where matches(field.name, name) {
            if matches(field.value, token) || items(of: field).contains(where: { matches($0, token) }) { return true }
        }
        return false
    }

    /// Returns the headers as text, leaving out those in `names`. Each line ends with CRLF.
    func lines(without names: [StaticString]) -> String {
        let kept = fields.filter { field in !names.contains { matches(field.name, $0) } }
        return kept.map { "\(text($0.name)): \(text($0.value))\r\n" }.joined()
    }

    private func items(of field: Field) -> [Range<Int>] {
        head[field.value].split(separator: UInt8(ascii: ",")).map { trimmed($0).indices }.filter { !$0.isEmpty }
    }

    private func text(_ range: Range<Int>) -> String {
        head.withUnsafeBufferPointer { String(decoding: UnsafeBufferPointer(rebasing: $0[range]), as: UTF8.self) }
    }

    @inline(__always)
    private func matches(_ range: Range<Int>, _ word: StaticString) -> Bool {
        guard range.count == word.utf8CodeUnitCount else { return false }
        let letters = word.utf8Start
        return range.allSatisfy { lowercased(head[$0]) == lowercased(letters[$0 - range.lowerBound]) }
    }
}

private func lowercased(_ byte: UInt8) -> UInt8 { (0x41...0x5A).contains(byte) ? byte | 0x20 : byte }

func isDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) }

/// Whether two names are equal, ignoring the case of ASCII letters.
func isEqualIgnoringCase(_ left: String, _ right: String) -> Bool {
    guard left.utf8.count == right.utf8.count else { return false }
    return left.utf8.elementsEqual(right.utf8) { lowercased($0) == lowercased($1) }
}

/// Removes leading and trailing spaces and tabs.
func trimmed<Text: BidirectionalCollection<UInt8>>(_ text: Text) -> Text.SubSequence {
    func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 }
    var rest = text.drop(while: isSpace)
    while let last = rest.last, isSpace(last) { rest.removeLast() }
    return rest
}
