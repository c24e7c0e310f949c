/// The request line and headers of an HTTP/1 request.
///
/// This is a class because the head is passed on many times, and a struct of this size is slow to copy.
package final class RequestHead: Equatable, Sendable {
    /// The default size limit for the request line and headers together: 16 KiB.
    package static let defaultLimit = 16_384

    /// The method as it was sent, such as `GET`.
    package let method: String
    /// The path and query as they were sent.
    package let target: String
    /// The version as it was sent, such as `HTTP/1.1`.
    package let version: String
    /// The headers.
    package let fields: HeaderFields
    /// The path as it was sent, without the query.
    package let path: String
    /// The query as it was sent, without `?`; empty if there is none.
    package let query: String

    /// Returns `nil` if `line` does not have a method, a target and a version, separated by spaces.
    private init?(line: UnsafeRawBufferPointer, fields: HeaderFields) {
        func end(from start: Int, while isIncluded: (UInt8) -> Bool) -> Int {
            var end = start
            while end < line.count, isIncluded(line[end]) { end += 1 }
            return end
        }
        func word(_ range: Range<Int>) -> String {
            String(decoding: UnsafeRawBufferPointer(rebasing: line[range]), as: UTF8.self)
        }
        let space = UInt8(ascii: " ")
        let methodEnd = end(from: 0, while: isToken)
        let pathEnd = end(from: methodEnd + 1) { $0 != space && $0 != UInt8(ascii: "?") }
        let targetEnd = end(from: pathEnd) { $0 != space }
        guard methodEnd > 0, targetEnd > methodEnd + 1, targetEnd < line.count, line[methodEnd] == space else {
            return nil
        }
        method = word(0..<methodEnd)
        target = word(methodEnd + 1..<targetEnd)
        path = pathEnd < targetEnd ? word(methodEnd + 1..<pathEnd) : target
        query = pathEnd < targetEnd ? word(pathEnd + 1..<targetEnd) : ""
        version = word(targetEnd + 1..<line.count)
        self.fields = fields
    }

    package static func == (left: RequestHead, right: RequestHead) -> Bool {
        (left.method, left.target, left.version, left.fields)
            == (right.method, right.target, right.version, right.fields)
    }

    /// Parses the head of a request.
    ///
    /// - Parameter limit: the size limit of the head in bytes, including the empty line that ends it.
    /// - Returns: the head and its length, or `nil` if more bytes are needed.
    package static func parse(
        _ bytes: UnsafeRawBufferPointer, limit: Int = defaultLimit
    ) throws(HeadError) -> (head: RequestHead, consumed: Int)? {
        guard let lines = try HeadLines.parse(bytes, limit: limit) else { return nil }
        let head = RequestHead(
            line: UnsafeRawBufferPointer(rebasing: bytes[..<lines.startLength]), fields: lines.fields)
        guard let head, head.version == "HTTP/1.1" || head.version == "HTTP/1.0" else { throw .startLineInvalid }
        try head.checkEscapes()
        return (head, lines.count)
    }

    /// The maximum number of consecutive non-ASCII bytes in the decoded path. The limit is high enough for any topic
    /// name (at most 255 bytes).
    private static let pathNonASCIILimit = 256

    /// Throws if the percent-decoded URL has too many consecutive non-ASCII bytes. They could be a long sequence of
    /// Unicode combining marks, which Swift takes quadratic time to compare.
    private func checkEscapes() throws(HeadError) {
        var (run, limit) = (0, Self.pathNonASCIILimit)
        // Skip short URLs. Each non-ASCII byte takes three characters (`%XX`), so a URL needs more than `3 * limit`
        // characters to exceed the limit.
        guard target.utf8.count > 3 * limit else { return }
        var rest = Array(target.utf8)[...]
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "?") { limit = HeadLines.nonASCIILimit }
            guard byte == UInt8(ascii: "%"), rest.first.flatMap(hexadecimalDigit) ?? 0 >= 8 else {
                run = 0
                continue
            }
            rest = rest.dropFirst(2)
            run += 1
            if run > limit { throw .targetInvalid(nonASCIILimit: limit) }
        }
    }

    /// Whether `Upgrade` contains `websocket`.
    package var asksForWebSocket: Bool { fields.list("Upgrade", contains: "websocket") }

    /// Whether the connection can be reused after this request (RFC 9112 §9.3).
    package var isPersistent: Bool {
        version == "HTTP/1.1"
            ? !fields.list("Connection", contains: "close") : fields.list("Connection", contains: "keep-alive")
    }

    /// Whether the request may have a body (RFC 9112 §6). An invalid or repeated `Content-Length` counts as a body.
    package var announcesBody: Bool {
        if fields.contains("Transfer-Encoding") { return true }
        return fields.contains("Content-Length") && !fields.containsOne("Content-Length", equalTo: "0")
    }

    /// Whether the client waits for `100 Continue` before it sends the body (RFC 9110 §10.1.1).
    package var expectsContinue: Bool {
        version == "HTTP/1.1" && fields.list("Expect", contains: "100-continue")
    }

    /// Headers that a server may ignore (RFC 9110 §7.8, RFC 9112 §C.2.2).
    private static let ignoredFields: [StaticString] = ["Upgrade", "Proxy-Connection"]

    /// The request line and headers, with `Upgrade` and `Proxy-Connection` removed. `nil` if the request has neither
    /// header.
    package var bytesWithoutIgnoredFields: [UInt8]? {
        guard Self.ignoredFields.contains(where: { fields.contains($0) }) else { return nil }
        return Array("\(method) \(target) \(version)\r\n\(fields.lines(without: Self.ignoredFields))\r\n".utf8)
    }

    /// The percent-decoded path; `nil` if it is malformed or not UTF-8.
    package var decodedPath: String? {
        var path = path
        let hasEscapes = path.withUTF8 { $0.contains(UInt8(ascii: "%")) }
        return hasEscapes ? percentDecoded(path.utf8) : path
    }

    /// Returns the decoded value of the first query parameter with this name, or `nil` if there is none. A parameter
    /// without `=` has an empty value.
    ///
    /// A value that cannot be decoded is returned as it was sent, so that the caller does not mistake it for a missing
    /// parameter.
    package func queryItem(_ name: String) -> String? {
        guard !query.isEmpty else { return nil }
        var query = query
        return query.withUTF8 { bytes -> String? in
            var rest = bytes[...]
            while !rest.isEmpty {
                let item = rest.prefix { $0 != UInt8(ascii: "&") }
                rest = rest.dropFirst(item.count + 1)
                let key = item.prefix { $0 != UInt8(ascii: "=") }
                guard Self.queryPart(key, decodesTo: name) else { continue }
                let value = item[key.endIndex...].dropFirst()
                return Self.decodedQueryPart(value) ?? String(decoding: value, as: UTF8.self)
            }
            return nil
        }
    }

    /// Compares without allocating memory, because a query can have thousands of names.
    private static func queryPart(_ part: Slice<UnsafeBufferPointer<UInt8>>, decodesTo text: String) -> Bool {
        var rest = part.makeIterator()
        for expected in text.utf8 {
            guard let first = rest.next(), decodedByte(first, followedBy: &rest, plusIsSpace: true) == expected else {
                return false
            }
        }
        return rest.next() == nil
    }

    /// Decodes a name or a value of the query. Returns `nil` if it is malformed or not UTF-8.
    private static func decodedQueryPart(_ part: Slice<UnsafeBufferPointer<UInt8>>) -> String? {
        let bytes = UnsafeBufferPointer(rebasing: part)
        let hasEscapes = bytes.contains { $0 == UInt8(ascii: "%") || $0 == UInt8(ascii: "+") }
        return hasEscapes ? percentDecoded(bytes, plusIsSpace: true) : String(decoding: bytes, as: UTF8.self)
    }
}

/// Percent-decodes a string (RFC 3986 §2.1). Returns `nil` if it is malformed or not UTF-8.
///
/// Use this instead of Foundation's `removingPercentEncoding`, which drops a leading byte order mark (U+FEFF), and so
/// turns one name into another.
///
/// - Parameter plusIsSpace: whether `+` is a space, as in HTML forms.
package func percentDecoded(_ text: some Sequence<UInt8>, plusIsSpace: Bool = false) -> String? {
    var decoded: [UInt8] = []
    var rest = text.makeIterator()
    while let first = rest.next() {
        guard let byte = decodedByte(first, followedBy: &rest, plusIsSpace: plusIsSpace) else { return nil }
        decoded.append(byte)
    }
    return String(validating: decoded, as: UTF8.self)
}

/// Percent-decodes one byte. If `first` is `%`, takes two digits from `rest`, and returns `nil` if they are malformed.
private func decodedByte(
    _ first: UInt8, followedBy rest: inout some IteratorProtocol<UInt8>, plusIsSpace: Bool
) -> UInt8? {
    if plusIsSpace, first == UInt8(ascii: "+") { return UInt8(ascii: " ") }
    guard first == UInt8(ascii: "%") else { return first }
    guard let high = rest.next().flatMap(hexadecimalDigit), let low = rest.next().flatMap(hexadecimalDigit) else {
        return nil
    }
    return high << 4 | low
}

/// Returns the value of a hexadecimal digit, or `nil` for any other byte.
func hexadecimalDigit(_ byte: UInt8) -> UInt8? {
    switch byte {
    case 0x30...0x39: byte - 0x30
    case 0x41...0x46: byte - 0x37
    case 0x61...0x66: byte - 0x57
    default: nil
    }
}
