import CEpoll
import Glibc
import NIOCore

/// An IP address as 128 bits. IPv4 addresses are stored as `::ffff:a.b.c.d` (RFC 4291 §2.5.5.2), so `a.b.c.d` and
/// `::ffff:a.b.c.d` compare as equal.
package struct NetworkAddress: Hashable, Sendable, CustomStringConvertible {
    let high: UInt64
    let low: UInt64

    private init(_ address: in_addr) {
        (high, low) = (0, 0xFFFF << 32 | UInt64(UInt32(bigEndian: address.s_addr)))
    }

    private init(_ address: in6_addr) {
        let words = unsafeBitCast(address, to: (UInt64, UInt64).self)
        (high, low) = (UInt64(bigEndian: words.0), UInt64(bigEndian: words.1))
    }

    /// Parses `192.0.2.1` or `2001:db8::1`. Returns nil for anything else.
    package init?(_ text: String) {
        var four = in_addr()
        var six = in6_addr()
        // Use `withCString` to avoid an allocation. Swift copies a short string to the heap if you pass it directly to
        // a C function.
        if text.withCString({ inet_pton(AF_INET, $0, &four) }) == 1 {
            self.init(four)
        } else if text.withCString({ inet_pton(AF_INET6, $0, &six) }) == 1 {
            self.init(six)
        } else {
            return nil
        }
    }

    /// The IP address of a socket address; nil for a Unix domain socket.
    init?(_ address: SocketAddress?) {
        switch address {
        case .v4(let end): self.init(end.address.sin_addr)
        case .v6(let end): self.init(end.address.sin6_addr)
        case .unixDomainSocket, nil: return nil
        }
    }

    /// The IP address in a result of `accept(2)`; nil for other address families.
    init?(_ address: sockaddr_storage) {
        switch CInt(address.ss_family) {
        case AF_INET: self.init(withUnsafeBytes(of: address) { $0.load(as: sockaddr_in.self).sin_addr })
        case AF_INET6: self.init(withUnsafeBytes(of: address) { $0.load(as: sockaddr_in6.self).sin6_addr })
        default: return nil
        }
    }

    /// The address at the other end of a socket; nil if the socket is not connected.
    init?(peerOf descriptor: CInt) {
        var peer = sockaddr_storage()
        guard roost_peer_address(descriptor, &peer) == 0 else { return nil }
        self.init(peer)
    }

    private init(high: UInt64, low: UInt64) {
        (self.high, self.low) = (high, low)
    }

    /// `192.0.2.1` or `2001:db8::1`.
    package var description: String {
        var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
        let written =
            if isIPv4 {
                withUnsafeBytes(of: UInt32(truncatingIfNeeded: low).bigEndian) {
                    inet_ntop(AF_INET, $0.baseAddress, &text, socklen_t(text.count))
                }
            } else {
                withUnsafeBytes(of: (high.bigEndian, low.bigEndian)) {
                    inet_ntop(AF_INET6, $0.baseAddress, &text, socklen_t(text.count))
                }
            }
        precondition(written != nil, "the address does not fit into the buffer")
        return String(decoding: text.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
    }

    var isIPv4: Bool { high == 0 && low >> 32 == 0xFFFF }

    /// The address under which a client is counted for per-address limits. For IPv6 this is the /64 network, because a
    /// customer normally gets at least a /64.
    var subscriber: NetworkAddress { isIPv4 ? self : NetworkAddress(high: high, low: 0) }
}

/// A range of addresses such as `10.0.0.0/8` or `2001:db8::/32`, or a single address.
package struct AddressBlock: Hashable, Sendable {
    private let base: NetworkAddress
    /// The prefix length in bits, out of 128. An IPv4 prefix is stored with 96 added, so `/8` becomes 104.
    private let bits: Int

    /// Parses an address with an optional prefix length. Returns nil for anything else.
    package init?(_ text: String) {
        let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard let base = NetworkAddress(String(parts[0])) else { return nil }
        let width = parts[0].contains(":") ? 128 : 32
        var prefix = width
        if parts.count == 2 {
            guard let given = Int(parts[1]), (0...width).contains(given) else { return nil }
            prefix = given
        }
        self.base = base
        bits = 128 - width + prefix
    }

    package func contains(_ address: NetworkAddress) -> Bool {
        let highMask: UInt64 = bits >= 64 ? .max : ~(.max >> UInt64(bits))
        let lowMask: UInt64 = bits <= 64 ? 0 : ~(.max >> UInt64(bits - 64))
        return (address.high ^ base.high) & highMask == 0 && (address.low ^ base.low) & lowMask == 0
    }

    /// 127.0.0.0/8 and ::1.
    package static let loopback: [AddressBlock] = ["127.0.0.0/8", "::1"].compactMap(AddressBlock.init)
}

/// The client's address from `X-Forwarded-For`; nil if there is none or it is invalid.
///
/// The header is a list, and each proxy appends the address from which it received the request. An entry is reliable
/// only if a trusted proxy appended it. This function therefore reads the list from its end, and returns the first
/// address that is not a trusted proxy.
func forwardedAddress(_ lines: [String], through proxies: [AddressBlock]) -> NetworkAddress? {
    // Split bytes, not characters. Some characters, such as U+0600, absorb the comma that the proxy appends to them.
    for item in lines.flatMap({ $0.utf8.split(separator: UInt8(ascii: ",")) }).reversed() {
        guard let address = forwardedItem(String(decoding: item, as: UTF8.self).drop { $0 == " " }) else { return nil }
        if !proxies.contains(where: { $0.contains(address) }) { return address }
    }
    return nil
}

extension FrontSettings {
    /// The client's address for the per-address limits. Normally this is the socket's remote address. For a connection
    /// from a trusted proxy, it is the address from `X-Forwarded-For`.
    func clientAddress(_ peer: NetworkAddress?, forwardedFor lines: [String]) -> NetworkAddress? {
        guard let peer else { return nil }
        guard admission.trustedProxies.contains(where: { $0.contains(peer) }) else { return peer.subscriber }
        return (forwardedAddress(lines, through: admission.trustedProxies) ?? peer).subscriber
    }
}

/// Parses `192.0.2.1`, `192.0.2.1:80`, `2001:db8::1` or `[2001:db8::1]:80`.
private func forwardedItem(_ item: Substring) -> NetworkAddress? {
    var text = String(item)
    while text.last == " " { text.removeLast() }
    if let address = NetworkAddress(text) { return address }
    if text.hasPrefix("["), let end = text.lastIndex(of: "]") {
        return NetworkAddress(String(text[text.index(after: text.startIndex)..<end]))
    }
    return text.lastIndex(of: ":").flatMap { NetworkAddress(String(text[..<$0])) }
}
