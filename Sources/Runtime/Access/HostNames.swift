import Model

/// The host names that clients without a token may use to reach the node. This protects against DNS rebinding.
///
/// An attacker can make the name of their website resolve to this machine. The browser then treats the website and the
/// node as the same origin. But the `Host` header still has the website's name, so the node can stop the attack by
/// refusing unknown names.
///
/// IP addresses are always accepted, because rebinding needs a DNS name. For example, a client can reach a node in a
/// container through the host's IP address and a published port.
package struct HostNames: Sendable {
    private let names: Set<String>
    private let acceptsAll: Bool
    private let acceptsLocalNames: Bool

    /// Accepts every name; for nodes behind a proxy that checks `Host` itself.
    package static let all = HostNames(["*"])

    /// - Parameters:
    ///   - names: host names or origins, case-insensitive; `*` accepts every name.
    ///   - acceptsLocalNames: whether clients may use any name without a dot. Pass false if no other machine can reach
    ///     the node, because an attacker on the local network can rebind such a name.
    package init(_ names: some Sequence<String>, acceptsLocalNames: Bool = true) {
        self.acceptsLocalNames = acceptsLocalNames
        self.names = Set(names.map(Self.canonical))
        acceptsAll = self.names.contains("*")
    }

    /// Whether a request with this `Host` header is accepted. The host must be one of the configured names, an IP
    /// address or `localhost`.
    ///
    /// A request without the header is accepted too. It cannot come from a browser, because browsers always send
    /// `Host`.
    package func contains(_ host: String?) -> Bool {
        guard let host, !host.isEmpty, !acceptsAll else { return true }
        let name = Self.canonical(host)
        return NetworkAddress(name) != nil || name == "localhost" || name.hasSuffix(".localhost")
            || names.contains(name)
    }

    /// Whether the name in a `Host` header has no dot, and such names are accepted. Containers, Kubernetes services and
    /// machines on a local network have such names, but public websites do not.
    func accepts(localName host: String) -> Bool { acceptsLocalNames && !Self.canonical(host).contains(".") }

    /// Extracts the host from `HOST`, `HOST:PORT` or `SCHEME://HOST:PORT`. The result is in lower case, without
    /// brackets or a trailing dot.
    private static func canonical(_ authority: String) -> String {
        if let host = plainHost(of: authority) { return host }
        var host = authority.lowercased()[...]
        if host.utf8.contains(UInt8(ascii: "/")), let scheme = host.range(of: "://") {
            host = host[scheme.upperBound...]
        }
        if host.hasPrefix("["), let end = host.firstIndex(of: "]") {
            let port = host[end...].dropFirst()
            // After `[IPv6 address]`, only `:port` is valid. If anything else follows, return the text with its
            // brackets, so that it cannot match a known host name.
            guard port.isEmpty || port.hasPrefix(":") else { return String(host) }
            host = host[..<end].dropFirst()
        } else if let colon = host.firstIndex(of: ":"), colon == host.lastIndex(of: ":") {
            host = host[..<colon]
        }
        return String(host.hasSuffix(".") ? host.dropLast() : host)
    }

    /// A fast path for nearly all requests: extracts the host from `HOST` or `HOST:PORT`. Returns nil if the text has
    /// another form, or if the host needs normalization, such as conversion to lower case.
    private static func plainHost(of authority: String) -> String? {
        func isDigit(_ byte: UInt8) -> Bool { ("0"..."9").contains(Unicode.Scalar(byte)) }
        func isPlain(_ byte: UInt8) -> Bool {
            switch Unicode.Scalar(byte) {
            case "a"..."z", "0"..."9", ".", "-": true
            default: false
            }
        }
        var authority = authority
        return authority.withUTF8 { bytes in
            let host = bytes.prefix { $0 != UInt8(ascii: ":") }
            let port = bytes[host.endIndex...].dropFirst()
            guard host.allSatisfy(isPlain), host.last != UInt8(ascii: "."), port.allSatisfy(isDigit) else { return nil }
            return String(decoding: UnsafeBufferPointer(rebasing: host), as: UTF8.self)
        }
    }
}
