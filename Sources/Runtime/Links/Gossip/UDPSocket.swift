import Glibc
import Model

/// A non-blocking UDP socket. The owner must close it.
struct UDPSocket: Sendable {
    /// The descriptor to poll.
    let descriptor: Int32
    /// The address family: `AF_INET` or `AF_INET6`. An IPv6 socket also reaches IPv4 hosts, through mapped addresses.
    let family: Int32

    /// Creates a socket and binds it to a local address. The host can be an IP address or a host name.
    static func bound(to hostPort: HostPort) throws(GossipError) -> UDPSocket {
        guard let address = GossipAddress.resolve(hostPort, family: AF_UNSPEC, numeric: false, passive: true).first
        else {
            throw .listen(hostPort, code: EADDRNOTAVAIL)
        }
        let kind = Int32(SOCK_DGRAM.rawValue | SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue)
        let descriptor = socket(address.family, kind, 0)
        guard descriptor >= 0 else { throw .listen(hostPort, code: errno) }
        // Large enough for a burst of a thousand packets. The system may grant less.
        set(descriptor, SOL_SOCKET, SO_RCVBUF, 1024 * 1024)
        if address.family == AF_INET6 { set(descriptor, Int32(IPPROTO_IPV6), IPV6_V6ONLY, 0) }
        let status = address.bytes.withUnsafeBytes { raw in
            raw.withMemoryRebound(to: sockaddr.self) { bind(descriptor, $0.baseAddress, socklen_t(raw.count)) }
        }
        guard status == 0 else {
            let code = errno
            Glibc.close(descriptor)
            throw .listen(hostPort, code: code)
        }
        return UDPSocket(descriptor: descriptor, family: address.family)
    }

    /// The address of the socket. If port 0 was requested, this contains the port that the system chose.
    var localHostPort: HostPort {
        withAddressStorage { raw, length in
            let status = raw.withMemoryRebound(to: sockaddr.self) { getsockname(descriptor, $0.baseAddress, &length) }
            precondition(status == 0, "the bound socket has no address")
        }.hostPort
    }

    /// Sends a packet. Returns whether the system accepted it.
    func send(_ packet: UnsafeRawBufferPointer, to address: GossipAddress) -> Bool {
        let sent = address.bytes.withUnsafeBytes { raw in
            raw.withMemoryRebound(to: sockaddr.self) {
                sendto(descriptor, packet.baseAddress, packet.count, 0, $0.baseAddress, socklen_t(raw.count))
            }
        }
        return sent == packet.count
    }

    /// Receives a packet into `buffer`. Returns its length and source; nil if there is none.
    func receive(into buffer: UnsafeMutableRawBufferPointer) -> (count: Int, from: GossipAddress)? {
        var count = -1
        let source = withAddressStorage { raw, length in
            raw.withMemoryRebound(to: sockaddr.self) { address in
                repeat {
                    count = recvfrom(descriptor, buffer.baseAddress, buffer.count, 0, address.baseAddress, &length)
                } while count < 0 && errno == EINTR
            }
        }
        return count < 0 ? nil : (count, source)
    }

    /// Closes the socket. Call it once.
    func close() {
        Glibc.close(descriptor)
    }

    private static func set(_ descriptor: Int32, _ level: Int32, _ option: Int32, _ value: Int32) {
        var value = value
        setsockopt(descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size))
    }

    private func withAddressStorage(
        _ body: (UnsafeMutableRawBufferPointer, inout socklen_t) -> Void
    ) -> GossipAddress {
        var storage = sockaddr_storage()
        var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
        return withUnsafeMutableBytes(of: &storage) { raw in
            body(raw, &length)
            return GossipAddress(UnsafeRawBufferPointer(raw), length: Int(length))
        }
    }
}
