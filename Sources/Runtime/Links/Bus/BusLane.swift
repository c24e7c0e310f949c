import DequeModule
import Model

/// The sending side of the connection to one peer. It queues frames, encrypts them and writes them to a nanomsg
/// `NN_PUSH` socket. Only ``BusSender`` uses it.
final class BusLane {
    let node: NodeID
    /// The peer's address.
    private(set) var hostPort: HostPort
    /// When to send the next handshake message (hello). Once there is a session with the peer, this is
    /// `.distantFuture`.
    private(set) var helloTime: MonotonicTime
    /// Whether the socket cannot accept more data at present.
    private(set) var isBlocked = false
    /// The nanomsg socket; nil if the library rejected the address.
    private var socket: NanomsgSocket?
    private var descriptor: Int32 = -1
    private var sealer: FrameSealer?
    private var queue = FrameQueue()
    /// The frame to send next. It is already encrypted, but the socket has not accepted it yet. No other frame may
    /// overtake it, because the peer expects frames in the order in which they were encrypted.
    private var sealed: (chunk: UnsafeMutableRawBufferPointer, plaintext: Int)?
    private var hello: LinkHello?
    private var helloPause: Duration
    private var answers: TokenBucket

    init(node: NodeID, hostPort: HostPort, settings: BusSettings, at now: MonotonicTime) {
        self.node = node
        self.hostPort = hostPort
        helloTime = now
        helloPause = settings.helloInterval
        answers = TokenBucket(burst: settings.answerBurst, perSecond: settings.answerRate, at: now)
    }

    /// Whether anything is queued for sending.
    var hasWork: Bool { hello != nil || hasFrames }

    /// Whether any frames are waiting to be sent. This includes frames that are already encrypted.
    var hasFrames: Bool { sealed != nil || !queue.isEmpty }

    /// The descriptor to poll while the socket cannot accept more data.
    var pollDescriptor: Int32 { descriptor }

    /// The descriptor that the sender polls at shutdown. It becomes readable when nanomsg has passed all data to the
    /// kernel. Nil if there is no connection.
    var drainDescriptor: Int32? {
        guard let socket, sealer != nil, descriptor >= 0, socket.isConnected else { return nil }
        return descriptor
    }

    /// The counter that the next encrypted frame will get; nil if there is no session.
    var nextCounter: UInt64? { sealer?.nextCounter }

    /// Opens the connection, or reconnects. Data in transit may be lost. Returns an error if nanomsg rejects the
    /// address.
    func open(_ hostPort: HostPort, settings: BusSettings, ipv6: Bool) -> NanomsgSocket.Failure? {
        socket?.close()
        socket = nil
        descriptor = -1
        isBlocked = false
        self.hostPort = hostPort
        do throws(NanomsgSocket.Failure) {
            let opened = try NanomsgSocket.connected(to: hostPort, settings: settings, ipv6: ipv6)
            socket = opened
            descriptor = opened.sendDescriptor
            return nil
        } catch {
            isBlocked = true
            return error
        }
    }

    /// Switches to a new session. Drops the frames queued for the old session, and returns their total size in bytes.
    func startSession(_ sealer: FrameSealer) -> Int {
        let dropped = dropQueue()
        self.sealer = sealer
        helloTime = .distantFuture
        return dropped
    }

    /// Queues a frame. Returns false if there is no session.
    func append(_ frame: [UInt8]) -> Bool {
        guard sealer != nil else { return false }
        queue.append(frame)
        return true
    }

    /// Queues a handshake message (hello) ahead of all frames. It replaces any hello that is still queued.
    func enqueue(_ hello: LinkHello) {
        self.hello = hello
    }

    /// Whether the rate limit allows this node to answer another handshake message from the peer. Each call that
    /// returns true counts towards the limit.
    func canAnswer(at now: MonotonicTime) -> Bool { answers.tryAcquire(at: now) }

    /// Schedules the next handshake message (hello), with exponential backoff.
    func scheduleNextHello(from now: MonotonicTime, settings: BusSettings) {
        helloTime = now + helloPause
        helloPause = min(helloPause * 2, settings.helloIntervalLimit)
    }

    /// Makes the next handshake message (hello) due immediately, and resets the backoff. Does nothing if there is
    /// already a session with the peer.
    func sendHelloSoon(to now: MonotonicTime, settings: BusSettings) {
        guard sealer == nil else { return }
        helloTime = min(helloTime, now)
        helloPause = settings.helloInterval
    }

    /// Call this when the socket may accept data again.
    func unblock() {
        isBlocked = false
    }

    /// Sends at most `limit` frames. Returns the total unencrypted size of the sent frames, in bytes.
    func send(_ limit: Int, hellos: HelloSealer, counters: inout LinkCounters) -> Int {
        guard let socket, !isBlocked else { return 0 }
        if let hello, !send(hello, over: socket, hellos: hellos, counters: &counters) { return 0 }
        var released = 0
        for _ in 0..<limit {
            guard let frame = sealed ?? sealNext() else { break }
            guard accepted(socket.send(frame.chunk.baseAddress!)) else {
                sealed = frame
                break
            }
            sealed = nil
            released += frame.plaintext
            counters[.sent] += 1
            counters[.bytesSent] += UInt64(frame.plaintext)
        }
        return released
    }

    /// Closes the connection and drops the queue.
    func close() {
        _ = dropQueue()
        socket?.close()
        socket = nil
    }

    private func send(
        _ hello: LinkHello, over socket: NanomsgSocket, hellos: HelloSealer, counters: inout LinkCounters
    ) -> Bool {
        let chunk = NanomsgSocket.allocate(LinkHello.sealedLength)
        hellos.seal(hello, into: chunk)
        guard accepted(socket.send(chunk.baseAddress!)) else {
            NanomsgSocket.free(chunk.baseAddress!)
            return false
        }
        self.hello = nil
        counters[.hellosSent] += 1
        return true
    }

    private func accepted(_ sending: NanomsgSocket.Sending) -> Bool {
        switch sending {
        case .taken: return true
        case .blocked:
            isBlocked = true
            return false
        case .failed:
            // Nothing more is sent to this peer until `open` replaces the socket.
            isBlocked = true
            descriptor = -1
            return false
        }
    }

    private func sealNext() -> (chunk: UnsafeMutableRawBufferPointer, plaintext: Int)? {
        guard let sealer, let frame = queue.popFirst() else { return nil }
        let chunk = NanomsgSocket.allocate(frame.count + SealedHeader.dataOverhead)
        frame.withUnsafeBytes { sealer.seal($0, into: chunk) }
        return (chunk, frame.count)
    }

    /// Drops the queued frames, and returns their total size in bytes.
    func dropQueue() -> Int {
        var dropped = queue.bytes
        queue = FrameQueue()
        if let sealed {
            dropped += sealed.plaintext
            NanomsgSocket.free(sealed.chunk.baseAddress!)
        }
        sealed = nil
        return dropped
    }
}

/// A FIFO queue of frames. Its size is limited by the caller, see ``BusSettings/queueLimit``.
private struct FrameQueue {
    /// Total size of the queued frames in bytes, before encryption.
    private(set) var bytes = 0
    private var frames = Deque<[UInt8]>()

    var isEmpty: Bool { frames.isEmpty }

    mutating func append(_ frame: [UInt8]) {
        bytes += frame.count
        frames.append(frame)
    }

    mutating func popFirst() -> [UInt8]? {
        guard let frame = frames.popFirst() else { return nil }
        bytes -= frame.count
        return frame
    }
}
