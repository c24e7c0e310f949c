import Glibc
import Model

/// A numeric socket address in the system's format.
struct GossipAddress: Hashable, Sendable {
    /// A `sockaddr_in` or `sockaddr_in6`.
    let bytes: [UInt8]

    /// `AF_INET` or `AF_INET6`.
    var family: Int32 { Int32(bytes.withUnsafeBytes { $0.loadUnaligned(as: sa_family_t.self) }) }

    /// Copies the first `length` bytes of a system address.
    init(_ storage: UnsafeRawBufferPointer, length: Int) {
        bytes = Array(storage.prefix(length))
    }

    /// Maximum number of addresses that are used from the DNS result for one host name.
    static let maximumPerName = 256

    /// Resolves a host and port to socket addresses. Returns them in the resolver's order, or an empty array if the
    /// name is unknown.
    ///
    /// - Parameters:
    ///   - family: the socket's address family. IPv6 sockets reach IPv4 hosts through mapped addresses (RFC 4291
    ///     §2.5.5.2).
    ///   - numeric: whether to accept only numeric addresses. If true, the call never blocks.
    static func resolve(_ hostPort: HostPort, family: Int32, numeric: Bool, passive: Bool = false) -> [GossipAddress] {
        var hints = addrinfo()
        hints.ai_family = family
        hints.ai_socktype = Int32(SOCK_DGRAM.rawValue)
        hints.ai_flags = AI_NUMERICSERV | (numeric ? AI_NUMERICHOST : 0) | (passive ? AI_PASSIVE : 0)
        if family == AF_INET6, !passive { hints.ai_flags |= AI_V4MAPPED }
        var list: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(hostPort.host, String(hostPort.port), &hints, &list) == 0 else { return [] }
        defer { freeaddrinfo(list) }
        var addresses: [GossipAddress] = []
        var next = list
        while let entry = next?.pointee, addresses.count < maximumPerName {
            let length = Int(entry.ai_addrlen)
            addresses.append(
                GossipAddress(UnsafeRawBufferPointer(start: entry.ai_addr, count: length), length: length))
            next = entry.ai_next
        }
        return addresses
    }

    /// The address as host and port. An IPv4-mapped IPv6 address is converted to plain IPv4.
    var hostPort: HostPort {
        bytes.withUnsafeBytes { raw in
            let port = UInt16(raw[2]) << 8 | UInt16(raw[3])
            if family == AF_INET { return HostPort(host: Self.ipv4(raw[4..<8]), port: port) }
            let address = raw[8..<24]
            let isMapped =
                address.prefix(10).allSatisfy { $0 == 0 } && address.dropFirst(10).prefix(2).allSatisfy { $0 == 0xFF }
            if isMapped { return HostPort(host: Self.ipv4(raw[20..<24]), port: port) }
            var text = [CChar](repeating: 0, count: Int(NI_MAXHOST))
            let status = raw.withMemoryRebound(to: sockaddr.self) {
                getnameinfo(
                    $0.baseAddress, socklen_t(bytes.count), &text, socklen_t(text.count), nil, 0, NI_NUMERICHOST)
            }
            precondition(status == 0, "the address cannot be formatted")
            let host = text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }
            return HostPort(host: String(decoding: host, as: UTF8.self), port: port)
        }
    }

    private static func ipv4(_ octets: Slice<UnsafeRawBufferPointer>) -> String {
        octets.map { String($0) }.joined(separator: ".")
    }
}
