import Model
import Synchronization

/// Sends and receives the encrypted packets of the membership protocol, over one UDP socket with its own thread.
///
/// Delivery and order are not guaranteed. But each packet that arrives is authenticated and not duplicated.
package final class GossipSocket: Sendable {
    private let core: GossipCore
    private let thread: LinkThread
    /// The address of the socket. If port 0 was requested, this contains the port that the system chose.
    package let localHostPort: HostPort

    /// Starts to listen. The thread calls `receiver` with batches of events; `receiver` must not call ``close()``.
    package init(
        identity: LinkIdentity, keys: ClusterKeyRing, listen: HostPort, settings: GossipSettings = GossipSettings(),
        random: @escaping LinkRandom = systemLinkRandom, receiver: @escaping @Sendable ([GossipEvent]) -> Void
    ) throws(GossipError) {
        let socket = try UDPSocket.bound(to: listen)
        let core = GossipCore(identity: identity, keys: keys, settings: settings, random: random, receiver: receiver)
        self.core = core
        localHostPort = socket.localHostPort
        thread = LinkThread(name: "gossip") { GossipLoop(core: core, socket: socket).run() }
    }

    /// Traffic and dropped packets since the socket was created.
    package var counters: LinkCounters { core.state.withLock { $0.counters } }

    /// Sends a handshake message (hello) to a host. If the host is a name, it is looked up in the background.
    package func sendHello(to hostPort: HostPort) {
        core.post(.hello(hostPort), bytes: 0)
    }

    /// Sends a packet to a node. If there is no session with the node yet, drops the packet and starts a handshake.
    ///
    /// - Parameter boot: identifies the node's process. A restarted node has a new `boot` and needs a new session.
    package func send(_ packet: [UInt8], to node: NodeID, boot: Boot, at hostPort: HostPort) {
        guard packet.count <= core.settings.packetLimit else {
            return core.state.withLock { $0.counters.drop(.oversized) }
        }
        core.post(.packet(packet, LinkEnd(node: node, boot: boot), hostPort), bytes: packet.count)
    }

    /// Stops the thread and closes the socket. Further calls do nothing.
    package func close() {
        let isFirst = core.state.withLock { state in
            defer { state.isClosing = true }
            return !state.isClosing
        }
        guard isFirst else { return }
        core.wakeup.wake()
        thread.join()
    }
}

/// The data that a gossip socket shares with its thread.
final class GossipCore: Sendable {
    /// A command for the thread.
    enum Command {
        case hello(HostPort)
        case packet([UInt8], LinkEnd, HostPort)
        case resolved(HostPort, [GossipAddress])
    }

    struct State {
        var commands: [Command] = []
        var queuedBytes = 0
        var counters = LinkCounters()
        var isClosing = false
    }

    /// The estimated memory overhead of one queued command, in bytes. It counts towards the queue's size limit.
    private static let commandCost = 64

    let identity: LinkIdentity
    let keys: ClusterKeyRing
    let settings: GossipSettings
    let random: LinkRandom
    let receiver: @Sendable ([GossipEvent]) -> Void
    let wakeup = LinkWakeup()
    let state = Mutex(State())

    init(
        identity: LinkIdentity, keys: ClusterKeyRing, settings: GossipSettings, random: @escaping LinkRandom,
        receiver: @escaping @Sendable ([GossipEvent]) -> Void
    ) {
        self.identity = identity
        self.keys = keys
        self.settings = settings
        self.random = random
        self.receiver = receiver
    }

    /// Queues a command and wakes the thread. If the queue is full, the command is dropped and counted.
    func post(_ command: Command, bytes: Int) {
        state.withLock { state in
            guard !state.isClosing else { return }
            let cost = bytes + Self.commandCost
            guard state.queuedBytes + cost <= settings.queueLimit else { return state.counters.drop(.queueFull) }
            state.queuedBytes += cost
            state.commands.append(command)
        }
        wakeup.wake()
    }

    /// Returns and removes the queued commands; nil if the socket is closing.
    func drainCommands() -> [Command]? {
        state.withLock { state in
            guard !state.isClosing else { return nil }
            defer {
                state.commands = []
                state.queuedBytes = 0
            }
            return state.commands
        }
    }
}
