import JSON

/// The URL of a node's WebSocket endpoint, such as `ws://127.0.0.1:6336/live`.
package struct NodeURL: Hashable, Sendable, CustomStringConvertible {
    /// Whether the connection uses TLS.
    let isSecure: Bool
    /// A host name or an IP address, without brackets.
    let host: String
    /// The port. The default is 80, or 443 with TLS.
    let port: UInt16
    /// The path and the query string. The path ends with `/live`.
    let target: String

    private static func defaultPort(_ isSecure: Bool) -> UInt16 { isSecure ? 443 : 80 }

    /// Parses an address that the application has passed in. Treats `http` as `ws` and `https` as `wss`. Appends
    /// `/live` to the path if it is missing.
    package init(_ address: String) throws(RoostError) {
        guard let url = Self(parsing: address) else {
            throw RoostError(.invalidMessage, Self.invalidAddressMessage(for: address))
        }
        self = url
    }

    /// Returns the error message for an invalid address.
    private static func invalidAddressMessage(for address: String) -> String {
        guard let end = address.firstRange(of: "://")?.lowerBound else {
            return address.isEmpty
                ? "An address is missing, such as ws://127.0.0.1:6336."
                : "\"\(address)\" has no scheme: write \"ws://\(address)\", or \"wss://\(address)\" for TLS."
        }
        guard ["ws", "wss", "http", "https"].contains(address[..<end]) else {
            return "\"\(address)\" begins with \"\(address[..<end])://\": write \"ws://\", or \"wss://\" for TLS."
        }
        return "\"\(address)\" is not an address such as ws://127.0.0.1:6336."
    }

    private init?(parsing address: String) {
        let parts = address.prefix { $0 != "#" }.split(separator: ":", maxSplits: 1)
        guard parts.count == 2, parts[1].hasPrefix("//") else { return nil }
        switch parts[0] {
        case "ws", "http": isSecure = false
        case "wss", "https": isSecure = true
        default: return nil
        }
        let rest = parts[1].dropFirst(2)
        let authority = rest.prefix { $0 != "/" && $0 != "?" }
        guard let hostAndPort = Self.hostAndPort(authority, defaultPort: Self.defaultPort(isSecure)) else { return nil }
        (host, port) = hostAndPort
        let target = rest[authority.endIndex...]
        var path = target.prefix { $0 != "?" }
        let query = target[path.endIndex...]
        if path.hasSuffix("/live") {
            self.target = String(path + query)
        } else {
            while path.hasSuffix("/") { path.removeLast() }
            self.target = "\(path)/live\(query)"
        }
    }

    private static func hostAndPort(_ authority: Substring, defaultPort: UInt16) -> (String, UInt16)? {
        var host = authority
        var port = defaultPort
        let end = authority.lastIndex(of: "]") ?? authority.startIndex
        if let colon = authority[end...].lastIndex(of: ":") {
            guard let number = UInt16(authority[authority.index(after: colon)...]), number > 0 else { return nil }
            port = number
            host = authority[..<colon]
        }
        if host.hasPrefix("["), host.hasSuffix("]") {
            host = host.dropFirst().dropLast()
        } else if host.contains(":") {
            return nil
        }
        guard !host.isEmpty, host.utf8.allSatisfy({ $0 > 0x20 && $0 != 0x40 }) else { return nil }
        return (String(host), port)
    }

    /// The value of the `Host` header. The default port is left out.
    var authority: String {
        let host = host.contains(":") ? "[\(host)]" : host
        return port == Self.defaultPort(isSecure) ? host : "\(host):\(port)"
    }

    package var description: String { "\(isSecure ? "wss" : "ws")://\(authority)\(target)" }

    /// Returns the URLs of the cluster's nodes that this client can probably reach. `self` is the URL to which the
    /// client is connected.
    ///
    /// - If `self` is a public address, nodes with private addresses are left out.
    /// - If `self` has a path other than `/live`, the client must be using a proxy. The result is then empty.
    func memberURLs(_ members: [JSONView]) -> [NodeURL] {
        guard target == "/live" || target.hasPrefix("/live?") else { return [] }
        let urls = members.compactMap { member -> NodeURL? in
            guard member["state"]?.string != "left", var address = member[isSecure ? "tlsListen" : "listen"]?.string
            else { return nil }
            for any in ["0.0.0.0:", "[::]:"] where address.hasPrefix(any) {
                address = (host.contains(":") ? "[\(host)]:" : "\(host):") + address.dropFirst(any.count)
            }
            guard let url = NodeURL(parsing: "\(isSecure ? "wss" : "ws")://\(address)") else { return nil }
            let scope = Scope(url.host)
            return scope == .anywhere || scope == Scope(host) ? url : nil
        }
        // If the client connected through a private address that is not in the list of nodes, it is probably using a
        // load balancer. Return no URLs, so that it does not bypass the load balancer.
        return Scope(host) == .network && !urls.contains { $0.authority == authority } ? [] : urls
    }

    /// Says whether a host can be reached only from its own machine, from its private network, or from anywhere.
    private enum Scope {
        case machine
        /// Private addresses (RFC 1918, RFC 3927 and RFC 4193).
        case network
        case anywhere

        init(_ host: String) {
            let second = host.split(separator: ".").dropFirst().first.flatMap { UInt8($0) }
            if host == "localhost" || host == "::1" || host.hasPrefix("127.") {
                self = .machine
            } else if ["10.", "192.168.", "169.254."].contains(where: host.hasPrefix)
                || (host.hasPrefix("172.") && second.map { (16...31).contains($0) } == true)
                || (host.contains(":") && ["fc", "fd", "fe"].contains(where: host.hasPrefix))
            {
                self = .network
            } else {
                self = .anywhere
            }
        }
    }
}
