import Testing
import WebSocket

/// Parses a head. Returns `nil` if bytes are missing.
func head(_ text: String, limit: Int = RequestHead.defaultLimit) throws(HeadError) -> (
    head: RequestHead, consumed: Int
)? {
    try Array(text.utf8).withUnsafeBufferPointer { (buffer) throws(HeadError) in
        try RequestHead.parse(UnsafeRawBufferPointer(buffer), limit: limit)
    }
}

@Suite("A request head")
struct RequestHeadTests {
    private let text = [
        "GET /a%20b/%C3%A9?x=1&token=a%2Bb+c&flag&bad=%zz HTTP/1.1", "Host:  example ",
        "Connection: keep-alive, Upgrade",
        "X-Empty:", "upgrade: h2c", "Upgrade: WebSocket", "", "",
    ].joined(separator: "\r\n")

    @Test("is parsed up to its empty line")
    func whole() throws {
        let (head, consumed) = try #require(try head(text + "body"))
        #expect(consumed == text.utf8.count)
        #expect(head.method == "GET")
        #expect(head.version == "HTTP/1.1")
        #expect(head.fields["HOST"] == "example")
        #expect(head.fields["x-empty"] == "")
        #expect(head.fields["X-Missing"] == nil)
        #expect(head.fields.all("Upgrade") == ["h2c", "WebSocket"])
        #expect(head.fields.list("connection", contains: "upgrade"))
        #expect(!head.fields.list("connection", contains: "keep"))
        #expect(head.asksForWebSocket)
    }

    @Test("compares every byte of a long header name, ignoring case")
    func longNames() throws {
        let (head, _) = try #require(try head("GET / HTTP/1.1\r\nSec-WebSocket-Version: 13\r\n\r\n"))
        #expect(head.fields["Sec-WebSocket-Version"] == "13")
        #expect(head.fields["Sec-WebSocket-version"] == "13")
        #expect(head.fields["Sec-WebSockeX-Version"] == nil)
        #expect(head.fields["Sec-WebSocket-VersioX"] == nil)
    }

    @Test("limits runs of non-ASCII bytes in the decoded target", arguments: [("/", 256), ("/?q=", 1_024)])
    func escapes(prefix: String, limit: Int) throws {
        let marks = String(repeating: "%CC%81", count: limit / 2)
        #expect(try head("GET \(prefix)\(marks)x\(marks)%20\(marks) HTTP/1.1\r\n\r\n") != nil)
        #expect(throws: HeadError.targetInvalid(nonASCIILimit: limit)) {
            try head("GET \(prefix)\(marks)%cc%81 HTTP/1.1\r\n\r\n")
        }
    }

    @Test("is incomplete while any byte is missing")
    func prefixes() throws {
        let bytes = Array(text.utf8)
        for count in 0..<bytes.count {
            #expect(try head(String(decoding: bytes.prefix(count), as: UTF8.self)) == nil)
        }
    }

    @Test("returns the decoded path and query, and a malformed value as it was sent")
    func target() throws {
        let head = try #require(try head(text)).head
        #expect(head.path == "/a%20b/%C3%A9")
        #expect(head.decodedPath == "/a b/é")
        #expect(head.queryItem("x") == "1")
        #expect(head.queryItem("token") == "a+b c")
        #expect(head.queryItem("flag") == "")
        #expect(head.queryItem("bad") == "%zz")
        #expect(head.queryItem("missing") == nil)
    }

    @Test("finds a query parameter by its whole decoded name")
    func encodedNames() throws {
        let head = try #require(try head("GET /?a%=1&a%6=2&abc=3&%61%62=4&a+b=5&%C3%A9=6 HTTP/1.1\r\nHost: a\r\n\r\n"))
            .head
        #expect(["a", "a%", "ab", "a b", "é"].map(head.queryItem) == [nil, nil, "4", "5", "6"])
    }

    @Test("has no decoded path if the path is malformed", arguments: ["/%", "/%4", "/%zz", "/%ff", "/%+1"])
    func malformedPath(path: String) throws {
        #expect(try #require(try head("GET \(path) HTTP/1.1\r\n\r\n")).head.decodedPath == nil)
    }

    @Test(
        "is refused if its first line is not a request line",
        arguments: [
            "GET /", "GET  / HTTP/1.1", "GET / HTTP/2", "GET / HTTP/1.1 ", " GET / HTTP/1.1", "", "G(T / HTTP/1.1",
            "GET /é HTTP/1.1", "GET /\n HTTP/1.1",
        ]
    )
    func startLine(line: String) {
        #expect(throws: HeadError.startLineInvalid) { try head(line + "\r\n\r\n") }
    }

    @Test(
        "is refused if a header is malformed",
        arguments: [
            "NoColon", ": value", "Na me: value", "Name : value", " folded", "Name: a\nb", "Name: a\rb", "Name: a\0b",
        ]
    )
    func field(line: String) {
        #expect(throws: HeadError.fieldInvalid(line: 2)) { try head("GET / HTTP/1.1\r\nHost: a\r\n\(line)\r\n\r\n") }
    }

    @Test("refuses exactly the control characters, anywhere in a long value", arguments: 0..<17)
    func longValue(position: Int) {
        for byte in UInt8.min...UInt8.max {
            var value = [UInt8](repeating: UInt8(ascii: "a"), count: 18)
            value[position] = byte
            let text = Array("GET / HTTP/1.1\r\nName: ".utf8) + value + Array("\r\n\r\n".utf8)
            let isAccepted = text.withUnsafeBytes { (try? RequestHead.parse($0)) != nil }
            let isAllowed = byte == 0x09 || (byte >= 0x20 && byte != 0x7F)
            #expect(isAccepted == isAllowed, "byte \(byte)")
        }
    }

    @Test("is accepted at its size limit, and refused above it")
    func limit() throws {
        let count = text.utf8.count
        #expect(try head(text, limit: count) != nil)
        #expect(throws: HeadError.tooLarge(limit: count - 1)) { try head(text, limit: count - 1) }
        #expect(throws: HeadError.tooLarge(limit: 64)) { try head(String(repeating: "a", count: 64), limit: 64) }
        #expect(try head(String(repeating: "a", count: 63), limit: 64) == nil)
    }
}
