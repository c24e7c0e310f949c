/// The headers of an HTTP/1 message, in order.
package struct HeaderFields: Equatable, Sendable {
    /// One header.
    package struct Field: Equatable, Sendable {
        /// The name as it was sent. Names are compared ignoring case.
        package let name: String
        /// The value without surrounding whitespace.
        package let value: String
    }

    /// All headers, in order.
    package let fields: [Field]

    /// Returns the value of the first header with this name, or `nil` if there is none.
    package subscript(name: String) -> String? { fields.first { isEqualIgnoringCase($0.name, name) }?.value }

    /// Returns the values of all headers with this name.
    package func all(_ name: String) -> [String] {
        fields.filter { isEqualIgnoringCase($0.name, name) }.map(\.value)
    }

    /// Returns the items of a comma-separated list, which may span several headers (RFC 9110 §5.6.1). Empty items are
    /// left out.
    package func list(_ name: String) -> [String] {
        all(name).flatMap { $0.utf8.split(separator: UInt8(ascii: ",")) }
            .map { trimmed($0) }.filter { !$0.isEmpty }.map { String($0) ?? "" }
    }

    /// Whether a list such as `Connection: keep-alive, Upgrade` contains `token`, ignoring case.
    package func list(_ name: String, contains token: String) -> Bool {
        if let first = self[name], isEqualIgnoringCase(first, token) { return true }
        return list(name).contains { isEqualIgnoringCase($0, token) }
    }
}

func isDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) }

/// Whether two names are equal, ignoring the case of ASCII letters.
func isEqualIgnoringCase(_ left: String, _ right: String) -> Bool {
    func lowered(_ byte: UInt8) -> UInt8 { (0x41...0x5A).contains(byte) ? byte | 0x20 : byte }
    guard left.utf8.count == right.utf8.count else { return false }
    return left.utf8.elementsEqual(right.utf8) { lowered($0) == lowered($1) }
}

/// Removes leading and trailing spaces and tabs.
func trimmed<Text: BidirectionalCollection<UInt8>>(_ text: Text) -> Text.SubSequence {
    func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 }
    var rest = text.drop(while: isSpace)
    while let last = rest.last, isSpace(last) { rest.removeLast() }
    return rest
}
