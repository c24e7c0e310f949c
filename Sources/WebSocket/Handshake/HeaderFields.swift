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
    /// A bit mask of the lengths of the header names, modulo 64. For example, `Host` sets bit 4. Most lookups ask for a
    /// header that is absent, and the mask usually reveals this without a search.
    private let nameLengths: UInt64

    init(_ fields: [Field], in head: [UInt8]) {
        self.fields = fields
        self.head = head
        nameLengths = fields.reduce(0) { $0 | 1 &<< $1.name.count }
    }

    /// The number of headers.
    package var count: Int { fields.count }

    /// Whether there is a header with this name.
    func contains(_ name: StaticString) -> Bool { index(of: name) != nil }

    /// Whether there is exactly one header with this name.
    func containsOne(_ name: StaticString) -> Bool { onlyIndex(of: name) != nil }

    /// Returns the value of the first header with this name, or `nil` if there is none.
    package subscript(name: StaticString) -> String? { index(of: name).map { text(fields[$0].value) } }

    /// Whether there is exactly one header with this name, and it has this value, ignoring case.
    func containsOne(_ name: StaticString, equalTo value: StaticString) -> Bool {
        onlyIndex(of: name).map { matches(fields[$0].value, value) } ?? false
    }

    /// Returns the value of the header with this name, or `nil` if the header is missing or repeated.
    func onlyBytes(_ name: StaticString) -> ArraySlice<UInt8>? { onlyIndex(of: name).map { head[fields[$0].value] } }

    /// Returns the values of all headers with this name.
    package func all(_ name: StaticString) -> [String] {
        guard let first = index(of: name) else { return [] }
        return fields[first...].compactMap { matches($0.name, name) ? text($0.value) : nil }
    }

    /// Returns the items of a comma-separated list, which may span several headers (RFC 9110 §5.6.1). Empty items are
    /// left out.
    package func list(_ name: StaticString) -> [String] {
        guard let first = index(of: name) else { return [] }
        return fields[first...].filter { matches($0.name, name) }.flatMap(items).map(text)
    }

    /// Whether a list such as `Connection: keep-alive, Upgrade` contains `token`, ignoring case.
    package func list(_ name: StaticString, contains token: StaticString) -> Bool {
        var start = 0
        while let found = index(of: name, from: start) {
            let field = fields[found]
            if matches(field.value, token) || items(of: field).contains(where: { matches($0, token) }) { return true }
            start = found + 1
        }
        return false
    }

    /// Returns the headers as text, leaving out those in `names`. Each line ends with CRLF.
    func lines(without names: [StaticString]) -> String {
        let kept = fields.filter { field in !names.contains { matches(field.name, $0) } }
        return kept.map { "\(text($0.name)): \(text($0.value))\r\n" }.joined()
    }

    /// Returns the position of the first header with this name, at or after `start`.
    private func index(of name: StaticString, from start: Int = 0) -> Int? {
        guard nameLengths & 1 &<< name.utf8CodeUnitCount != 0 else { return nil }
        for index in start..<fields.count where matches(fields[index].name, name) { return index }
        return nil
    }

    private func onlyIndex(of name: StaticString) -> Int? {
        guard let first = index(of: name), index(of: name, from: first + 1) == nil else { return nil }
        return first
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
        return head.withUnsafeBufferPointer { head in
            // Most clients use the same capitalization as `word`. So start with an exact comparison, eight bytes at a
            // time, and ignore case only for the remaining bytes.
            let (sent, usual) = (UnsafeRawBufferPointer(head), UnsafeRawPointer(letters))
            var start = 0
            while start &+ 8 <= range.count,
                sent.loadUnaligned(fromByteOffset: range.lowerBound &+ start, as: UInt64.self)
                    == usual.loadUnaligned(fromByteOffset: start, as: UInt64.self)
            {
                start &+= 8
            }
            for offset in start..<range.count {
                let (found, wanted) = (head[range.lowerBound &+ offset], letters[offset])
                guard found == wanted || lowercased(found) == lowercased(wanted) else { return false }
            }
            return true
        }
    }
}

private func lowercased(_ byte: UInt8) -> UInt8 { (0x41...0x5A).contains(byte) ? byte | 0x20 : byte }

func isDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) }

func isSpaceOrTab(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 }

/// Whether two names are equal, ignoring the case of ASCII letters.
func isEqualIgnoringCase(_ left: String, _ right: String) -> Bool {
    guard left.utf8.count == right.utf8.count else { return false }
    return left.utf8.elementsEqual(right.utf8) { lowercased($0) == lowercased($1) }
}

/// Removes leading and trailing spaces and tabs.
func trimmed<Text: BidirectionalCollection<UInt8>>(_ text: Text) -> Text.SubSequence {
    var rest = text.drop(while: isSpaceOrTab)
    while let last = rest.last, isSpaceOrTab(last) { rest.removeLast() }
    return rest
}
