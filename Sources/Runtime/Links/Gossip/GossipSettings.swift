import Glibc
import Model

/// Limits and timeouts of a gossip socket.
package struct GossipSettings: Sendable {
    /// Maximum size of a packet in bytes, before encryption. Default 16 KiB. Most packets are small enough not to be
    /// fragmented by the network.
    package var packetLimit = 16 * 1024
    /// Maximum size of the send queue in bytes, before encryption. Default 1 MiB.
    package var queueLimit = 1024 * 1024
    /// Maximum number of sessions. Above this limit, the session that has been silent longest is evicted. Default
    /// 1,024.
    package var peerLimit = 1024
    /// Maximum burst of answers to handshake messages (hellos). All peers share this limit. Default 128.
    package var answerBurst = 128
    /// Maximum number of answers to handshake messages (hellos) per second. All peers share this limit. Default 200.
    package var answerRate = 200
    /// Minimum interval between two reports of a refused handshake. Default 10 s.
    package var refusalInterval = Duration.seconds(10)
    /// Once a peer has left this many packets unanswered, the socket sends a handshake message along with every packet
    /// to that peer. Default 4.
    package var silentPacketLimit = 4
    /// How long the result of a host name lookup is cached. Default 30 s.
    package var nameLifetime = Duration.seconds(30)
    /// How long to wait after a failed name lookup before trying again. Default 1 s.
    package var failedNameLifetime = Duration.seconds(1)
    /// Maximum number of hosts in the address cache. Adding a host to a full cache empties the cache first. Default
    /// 4,096.
    package var addressLimit = 4096

    package init() {}
}

/// Why a gossip socket cannot be opened.
package enum GossipError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The system rejected the listen address with this error number.
    case listen(HostPort, code: Int32)

    package var description: String {
        switch self {
        case .listen(let hostPort, let code): "gossip cannot listen on \(hostPort): \(String(cString: strerror(code)))"
        }
    }
}

/// An event that the gossip socket reports to its owner. `at` is the numeric address of the sender.
package enum GossipEvent: Sendable, Equatable {
    /// A session with this peer process is open. The event is reported again whenever the peer answers a handshake
    /// message.
    case met(NodeID, boot: Boot, at: HostPort)
    /// A handshake message (hello) was refused, probably because the sender is configured differently, for example with
    /// another cluster key. Reported at most once per ``GossipSettings/refusalInterval``.
    case refused(at: HostPort, DropReason)
    /// An authenticated packet has arrived from a peer.
    case packet(NodeID, boot: Boot, at: HostPort, [UInt8])
}
