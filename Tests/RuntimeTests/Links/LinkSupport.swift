import CNanomsg
import Glibc
import Model
import Runtime
import let Simulator.testTimeout
import Synchronization
import Testing

/// Decodes hexadecimal digits and ignores spaces.
func hexBytes(_ text: String) -> [UInt8] {
    let digits = text.filter { !$0.isWhitespace }
    return stride(from: 0, to: digits.count, by: 2).map { offset in
        let start = digits.index(digits.startIndex, offsetBy: offset)
        return UInt8(digits[start..<digits.index(start, offsetBy: 2)], radix: 16)!
    }
}

/// Collects the events that a receiver gets, and waits for more.
final class LinkRecorder<Event: Sendable>: Sendable {
    private let events = Mutex<[Event]>([])
    private let wakeup = LinkWakeup()

    /// Adds a batch. Pass this method as the receiver.
    func record(_ batch: [Event]) {
        events.withLock { $0 += batch }
        wakeup.wake()
    }

    /// All events so far.
    var all: [Event] { events.withLock { $0 } }

    /// Waits until `value` returns a result for the events so far. Fails the test on timeout.
    func await<Value>(_ what: Comment, _ value: ([Event]) -> Value?) throws -> Value {
        try awaitLink(what, wakeup: wakeup) { value(all) }
    }
}

/// Waits until `value` returns a result, and checks again after each wakeup and every 5 ms. Fails the test on timeout.
@discardableResult
func awaitLink<Value>(_ what: Comment, wakeup: LinkWakeup? = nil, _ value: () -> Value?) throws -> Value {
    let deadline = LinkClock.now() + testTimeout
    while LinkClock.now() < deadline {
        wakeup?.clear()
        if let value = value() { return value }
        var descriptor = pollfd(fd: wakeup?.descriptor ?? -1, events: Int16(POLLIN), revents: 0)
        poll(&descriptor, 1, 5)
    }
    return try #require(value(), what)
}

/// A gate that blocks threads until it opens.
final class LinkGate: Sendable {
    private let wakeup = LinkWakeup()
    private let isOpen = Mutex(false)

    /// Blocks until the gate is open.
    func pass() {
        while !isOpen.withLock({ $0 }) {
            var descriptor = pollfd(fd: wakeup.descriptor, events: Int16(POLLIN), revents: 0)
            poll(&descriptor, 1, -1)
        }
    }

    /// Opens the gate permanently.
    func open() {
        isOpen.withLock { $0 = true }
        wakeup.wake()
    }
}

/// Ports that no other test of this process uses, below the range from which the system assigns ports.
enum LinkPort {
    private static let next = Mutex(UInt16.random(in: 12_000..<26_000))

    /// Returns a port that is free at present.
    static func take() -> UInt16 {
        next.withLock { port in
            while true {
                port = port >= 32_000 ? 12_000 : port + 1
                if isFree(port) { return port }
            }
        }
    }

    private static func isFree(_ port: UInt16) -> Bool {
        let probe = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        defer { close(probe) }
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        return withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(probe, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        } == 0
    }
}

/// Identities and keys that tests share.
enum LinkSample {
    static let keys = ring(1)

    /// A key ring with one key for each argument. Each key consists of that byte, repeated.
    static func ring(_ byte: UInt8...) -> ClusterKeyRing {
        do {
            return try ClusterKeyRing(byte.map { [UInt8](repeating: $0, count: 32) })
        } catch {
            preconditionFailure("sample keys are valid")
        }
    }

    static func identity(
        _ node: UInt64, boot: UInt64? = nil, cluster: String = "flock", messageLimit: Int = 1024 * 1024,
        versions: WireVersions = .spoken
    ) -> LinkIdentity {
        LinkIdentity(
            node: NodeID(rawValue: node), boot: Boot(high: 0xB007, low: boot ?? node * 100), cluster: cluster,
            messageLimit: messageLimit, advertised: HostPort(host: "127.0.0.1", port: 7336), versions: versions)
    }
}

/// A bus with its own identity, and the events that it has reported.
struct TestBus {
    let identity: LinkIdentity
    let hostPort: HostPort
    let events = LinkRecorder<BusEvent>()
    let bus: NanomsgBus

    init(
        _ node: UInt64, boot: UInt64? = nil, keys: ClusterKeyRing = LinkSample.keys, cluster: String = "flock",
        at hostPort: HostPort? = nil, gate: LinkGate? = nil, change: (inout BusSettings) -> Void = { _ in }
    ) throws {
        var settings = BusSettings()
        settings.drainTimeout = .milliseconds(200)
        change(&settings)
        let recorder = events
        identity = LinkSample.identity(node, boot: boot, cluster: cluster)
        self.hostPort = hostPort ?? HostPort(host: "127.0.0.1", port: LinkPort.take())
        bus = try NanomsgBus(identity: identity, keys: keys, listen: self.hostPort, settings: settings) { batch in
            recorder.record(batch)
            if batch.contains(where: { if case .frame = $0 { true } else { false } }) { gate?.pass() }
        }
    }

    var node: NodeID { identity.node }

    func connect(to other: TestBus) { bus.connect(other.node, at: other.hostPort) }

    /// Waits for a session with a particular process of a peer.
    func awaitOpened(_ peer: LinkIdentity) throws {
        try events.await("a session with \(peer.node)") { events in
            events.contains(.opened(peer.node, peerBoot: peer.boot, version: WireVersions.spoken.highest)) ? () : nil
        }
    }

    /// The frames received so far from a node.
    func frames(from node: NodeID) -> [[UInt8]] {
        events.all.compactMap { event in
            if case .frame(node, _, let frame) = event { frame } else { nil }
        }
    }

    /// Waits until `count` frames have arrived from a node.
    func awaitFrames(_ count: Int, from node: NodeID) throws -> [[UInt8]] {
        try events.await("\(count) frames from \(node)") { _ in
            let frames = frames(from: node)
            return frames.count >= count ? frames : nil
        }
    }

    /// Waits until at least `count` frames were dropped for this reason.
    func awaitDrops(_ reason: DropReason, atLeast count: UInt64 = 1) throws {
        try awaitLink("a drop: \(reason)") { bus.counters[reason] >= count ? () : nil }
    }
}

/// A plain `NN_PUSH` socket that sends whatever the test creates.
final class RawPush {
    private let socket: Int32

    init(to hostPort: HostPort) {
        socket = roost_nn_socket(roost_nn_push)
        precondition(nn_connect(socket, "tcp://\(hostPort)") >= 0, "a connection is begun")
    }

    deinit { nn_close(socket) }

    func send(_ frame: [UInt8]) {
        precondition(nn_send(socket, frame, frame.count, 0) == Int32(frame.count), "a frame is sent")
    }
}

/// A plain `NN_PULL` socket in place of a bus, to examine what another bus sends.
final class RawPull {
    private let socket: Int32

    init(at hostPort: HostPort) {
        socket = roost_nn_socket(roost_nn_pull)
        precondition(nn_bind(socket, "tcp://\(hostPort)") >= 0, "the port is free")
        precondition(
            roost_nn_set(socket, NN_SOL_SOCKET, NN_RCVTIMEO, CInt(testTimeout.milliseconds)) == 0, "the option is known"
        )
    }

    deinit { nn_close(socket) }

    func receive() throws -> [UInt8] {
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = nn_recv(socket, &buffer, buffer.count, 0)
        try #require(count >= 0, "a frame")
        return Array(buffer[..<Int(count)])
    }
}

/// One end of a session, for creating frames as a peer would.
struct TestPeer {
    let identity: LinkIdentity
    let keys: ClusterKeyRing
    let channel: LinkChannel

    init(_ identity: LinkIdentity, keys: ClusterKeyRing = LinkSample.keys, channel: LinkChannel) {
        self.identity = identity
        self.keys = keys
        self.channel = channel
    }

    /// An encrypted hello.
    func hello(echo: LinkHello.Echo? = nil, hasSession: Bool = false, ticket: UInt64 = 1, firstCounter: UInt64 = 1)
        -> [UInt8]
    {
        let hello = LinkHello(
            sender: identity.end, ticket: ticket, echo: echo, hasSession: hasSession, firstCounter: firstCounter,
            messageLimit: identity.messageLimit, advertised: identity.advertised)
        return HelloSealer(identity: identity, channel: channel, keys: keys, random: systemLinkRandom).seal(hello)
    }

    /// An encrypted frame for a peer.
    func frame(_ text: String, to peer: LinkIdentity, counter: UInt64) -> [UInt8] {
        let sealer = FrameSealer(
            identity: identity, peer: peer.end, channel: channel, keys: keys, firstCounter: counter)
        return sealer.sealed(Array(text.utf8))
    }

    /// Decrypts a hello.
    func open(_ bytes: [UInt8]) throws -> LinkHello {
        let opener = HelloOpener(identity: identity, channel: channel, keys: keys)
        return try bytes.withUnsafeBytes { raw in
            try opener.open(raw, header: try SealedHeader.read(raw).get()).get()
        }
    }
}

extension FrameSealer {
    /// Encrypts a frame.
    func sealed(_ plaintext: [UInt8]) -> [UInt8] {
        let count = plaintext.count + SealedHeader.dataOverhead
        return [UInt8](unsafeUninitializedCapacity: count) { buffer, initialized in
            let destination = UnsafeMutableRawBufferPointer(start: buffer.baseAddress, count: count)
            plaintext.withUnsafeBytes { seal($0, into: destination) }
            initialized = count
        }
    }
}

extension FrameOpener {
    /// Parses and decrypts a frame.
    func open(_ bytes: [UInt8]) -> Result<[UInt8], DropReason> {
        bytes.withUnsafeBytes { raw in
            switch SealedHeader.read(raw) {
            case .failure(let reason): .failure(reason)
            case .success(let header): open(raw, header: header)
            }
        }
    }
}

/// Returns the bytes with one inverted bit.
func flipping(_ frame: [UInt8], bit: Int) -> [UInt8] {
    var frame = frame
    frame[bit / 8] ^= 1 << UInt8(bit % 8)
    return frame
}
