import WebSocket

extension Credentials {
    /// Reads the credentials of a request. `Authorization` has priority over `?token=`, and both have priority over the
    /// cookie.
    init(_ head: RequestHead, cookieName: String) {
        self.init(
            token: bearerToken(head.fields["Authorization"]) ?? head.queryItem("token"),
            cookie: cookieValue(named: cookieName, in: head.fields.all("Cookie")), origin: head.fields["Origin"],
            host: head.fields["Host"])
    }
}

/// Extracts the token from `Bearer TOKEN`. For any other scheme, returns an empty string, which is later rejected as an
/// invalid token.
func bearerToken(_ authorization: String?) -> String? {
    guard let authorization else { return nil }
    let words = authorization.split(separator: " ", maxSplits: 1)
    guard words.count == 2, words[0].lowercased() == "bearer" else { return "" }
    return String(words[1].drop { $0 == " " })
}

/// The value of a cookie (RFC 6265 §5.4); nil if it was not sent.
func cookieValue(named name: String, in headers: [String]) -> String? {
    for var header in headers {
        // Search the bytes. Browsers send long cookies, and splitting them into characters is many times slower.
        let value = header.withUTF8 { bytes -> String? in
            for pair in bytes.split(separator: UInt8(ascii: ";")) {
                guard let equals = pair.firstIndex(of: UInt8(ascii: "=")),
                    pair[..<equals].drop(while: { $0 == UInt8(ascii: " ") }).elementsEqual(name.utf8)
                else { continue }
                return String(decoding: UnsafeBufferPointer(rebasing: pair[(equals + 1)...]), as: UTF8.self)
            }
            return nil
        }
        if let value { return value }
    }
    return nil
}
