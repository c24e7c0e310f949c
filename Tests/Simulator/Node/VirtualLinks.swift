import Clustering
import Model

/// The encrypted sessions of a process with its peers. For each channel (bus and gossip) and each peer, it stores the
/// boot id of the peer's process.
struct VirtualLinks {
    /// A packet on the network.
    enum Packet {
        /// Starts a session. `echo` is the receiver's boot id, if the sender already knows it.
        case hello(echo: Boot?)
        /// A message that only one process can decrypt.
        case sealed([UInt8], to: Boot)
    }

    /// The sessions of the bus, by the peer's index.
    var bus: [Int: Boot] = [:]
    /// The sessions of gossip, by the peer's index.
    var gossip: [Int: Boot] = [:]
    /// The peers that the bus must be connected to.
    var targets: Set<Int> = []

    /// The largest frame on the bus: 2 MiB including header, counter and tag.
    static let frameLimit = 2 * 1_024 * 1_024 - 43

    /// How often the bus tries to start a missing session.
    static let helloInterval: Duration = .milliseconds(100)

    /// The address of a node, for both channels.
    static func hostPort(of index: Int) -> HostPort { HostPort(host: "10.0.0.\(index + 1)", port: 7336) }

    /// The node at an address.
    static func index(at hostPort: HostPort) -> Int? {
        hostPort.host.split(separator: ".").last.flatMap { Int($0) }.map { $0 - 1 }
    }
}
