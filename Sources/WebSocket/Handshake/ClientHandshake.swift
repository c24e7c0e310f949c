/// The client's side of the opening handshake (RFC 6455 §4.1).
package struct ClientHandshake: Sendable {
    /// The reason why a handshake fails.
    package enum Failure: Error, Equatable, Sendable, CustomStringConvertible {
        /// A part of the request contains a character that is not allowed there, such as a line break.
        case requestInvalid(part: String)
        /// The response is not HTTP/1.
        case responseInvalid(HeadError)
        /// The status of the response is not 101.
        case refused(status: Int)
        /// The response has no valid `Sec-WebSocket-Accept`. A server sends this header to prove that it has read the
        /// request.
        case acceptWrong
        /// The server chose a subprotocol or extension that the client did not offer.
        case notOffered(String)

        /// A user-facing description.
        package var description: String {
            switch self {
            case .requestInvalid(let part): "\(part) contains a character that is not allowed"
            case .responseInvalid(let error): "the server's response is not HTTP: \(error)"
            case .refused(let status): "the server answered \(status) instead of 101"
            case .acceptWrong: "the server's response is not a valid WebSocket handshake"
            case .notOffered(let name): "the server chose \(name), which was not offered"
            }
        }
    }

    /// The result of a successful handshake.
    package struct Agreement: Equatable, Sendable {
        /// The chosen subprotocol; `nil` for none.
        package let subprotocol: String?
        /// The length of the HTTP response in bytes. Any bytes after it are WebSocket frames.
        package let consumed: Int
    }

    /// The complete request.
    package let request: [UInt8]
    private let key: String
    private let subprotocols: [String]

    /// - Parameters:
    ///   - host: the value of `Host`, with the port if it is not the default port.
    ///   - target: the path and query, percent-encoded.
    ///   - nonce: 16 random bytes, new for each handshake.
    ///   - subprotocols: the offered subprotocols, in order of preference.
    ///   - headers: additional headers, such as `Authorization`.
    package init(
        host: String, target: String, nonce: (high: UInt64, low: UInt64), subprotocols: [String] = [],
        headers: [(name: String, value: String)] = []
    ) throws(Failure) {
        let bytes = [nonce.high, nonce.low].flatMap { word in
            (0..<8).map { UInt8(truncatingIfNeeded: word >> (56 - 8 * $0)) }
        }
        key = HandshakeKey.base64(bytes)
        self.subprotocols = subprotocols
        guard !target.isEmpty, target.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
            throw .requestInvalid(part: "the target")
        }
        var fields = [
            ("Host", host), ("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Key", key),
            ("Sec-WebSocket-Version", "13"),
        ]
        if !subprotocols.isEmpty { fields.append(("Sec-WebSocket-Protocol", subprotocols.joined(separator: ", "))) }
        var text = "GET \(target) HTTP/1.1\r\n"
        for (name, value) in fields + headers {
            guard !name.isEmpty, name.utf8.allSatisfy(isToken), value.utf8.allSatisfy(isFieldContent) else {
                throw .requestInvalid(part: "the header \(name)")
            }
            text += "\(name): \(value)\r\n"
        }
        request = Array((text + "\r\n").utf8)
    }

    /// Verifies the server's response.
    ///
    /// - Returns: the result, or `nil` if more bytes are needed.
    package func verify(
        _ bytes: UnsafeRawBufferPointer, limit: Int = RequestHead.defaultLimit
    ) throws(Failure) -> Agreement? {
        let parsed: HeadLines?
        do throws(HeadError) {
            parsed = try HeadLines.parse(bytes, limit: limit)
        } catch {
            throw .responseInvalid(error)
        }
        guard let lines = parsed else { return nil }
        let start = String(decoding: bytes[..<lines.startLength], as: UTF8.self)
        let words = start.split(separator: " ", maxSplits: 2, omittingEmptySubsequences: false)
        guard words.count >= 2, words[0] == "HTTP/1.1", words[1].utf8.count == 3, let status = Int(words[1]) else {
            throw .responseInvalid(.startLineInvalid)
        }
        guard status == 101 else { throw .refused(status: status) }
        let fields = lines.fields
        var expected: [UInt8] = []
        HandshakeKey.appendAccept(for: ArraySlice(key.utf8), to: &expected)
        guard fields.list("Upgrade", contains: "websocket"), fields.list("Connection", contains: "Upgrade"),
            fields.onlyBytes("Sec-WebSocket-Accept")?.elementsEqual(expected) == true
        else { throw .acceptWrong }
        let subprotocol = fields["Sec-WebSocket-Protocol"]
        if let subprotocol, !subprotocols.contains(subprotocol) { throw .notOffered(subprotocol) }
        if let offered = fields["Sec-WebSocket-Extensions"] { throw .notOffered(offered) }
        return Agreement(subprotocol: subprotocol, consumed: lines.count)
    }
}
