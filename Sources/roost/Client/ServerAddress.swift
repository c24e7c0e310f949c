import Model

/// A node's client-facing address, written as `HOST:PORT` with an optional scheme: `http://`, `https://`, `ws://` or
/// `wss://`.
struct ServerAddress: Equatable, Sendable, CustomStringConvertible {
    let hostPort: HostPort
    let isSecure: Bool
    /// The path of a PEM file with the CA that signed the node's certificate. If nil, the system's CAs are used.
    var authorityFile: String?

    /// The default port.
    static let plainPort: UInt16 = 6336
    /// The default port with TLS.
    static let securePort: UInt16 = 6443

    /// Parses an address and ignores any path in it. Returns nil if the host is missing or the scheme is unknown.
    init?(_ text: String) {
        var rest = text[...]
        var isSecure = false
        if let scheme = text.range(of: "://") {
            switch text[..<scheme.lowerBound] {
            case "http", "ws": break
            case "https", "wss": isSecure = true
            default: return nil
            }
            rest = text[scheme.upperBound...]
        }
        let authority = String(rest.prefix { $0 != "/" })
        self.isSecure = isSecure
        if let hostPort = HostPort(authority), hostPort.port > 0 {
            self.hostPort = hostPort
        } else if let hostPort = HostPort("\(authority):\(isSecure ? Self.securePort : Self.plainPort)") {
            self.hostPort = hostPort
        } else {
            return nil
        }
    }

    var description: String { "\(isSecure ? "https" : "http")://\(hostPort)" }
}

extension String {
    fileprivate func range(of text: String) -> Range<Index>? {
        var start = startIndex
        while start < endIndex {
            if self[start...].hasPrefix(text) { return start..<index(start, offsetBy: text.count) }
            start = index(after: start)
        }
        return nil
    }
}
