import Glibc
import WebSocket

/// Runs all connections of a load test on one thread with epoll and one read buffer.
///
/// To avoid allocations, the client does not parse delivered messages. It only searches each frame for the
/// ``MessageMarker`` that identifies a message, and records the delivery. Messages must not be split across frames.
struct LoadClient: ~Copyable {
    let plan: LoadPlan
    let settings: LoadSettings
    var ledger: DeliveryLedger
    /// Counts connection events and received bytes.
    var tally = LoadTally()

    var poller: Poller
    /// All connections: publishers first, then subscribers.
    var connections: [LoadConnection]
    /// The connections to retry, and when to retry them. A connection is retried if it failed to open, or if the node
    /// did not know its topic yet.
    var postponed: [(due: UInt64, index: Int)] = []
    /// The number of connections that are being opened.
    var openingCount = 0
    /// Connections that have just become ready. `open(_:)` counts them and clears the list.
    var becameReady: [Int] = []

    private let socketAddresses: [String: SocketAddress]
    private let topics: [String]
    private var streams: [Outgoing]
    private let buffer: UnsafeMutableRawBufferPointer
    private var nextStream = 0
    private var touched: Set<Int> = []

    /// The maximum number of bytes per read.
    private static let readSize = 256 << 10
    /// The maximum size of a frame: 16 MiB.
    private static let frameLimit = 16 << 20

    /// A reusable payload for the messages from one publisher to one topic. Only the message number in it changes.
    private struct Outgoing {
        let publisher: Int
        var payload: [UInt8]
        let markerIndex: Int
    }

    /// - Parameter window: the maximum number of messages in flight.
    init(_ plan: LoadPlan, _ settings: LoadSettings, window: Int) throws(CommandFailure) {
        var socketAddresses: [String: SocketAddress] = [:]
        for address in settings.publisherAddresses + settings.subscriberAddresses {
            socketAddresses[address.description] = try SocketAddress(address)
        }
        poller = try Poller()
        self.socketAddresses = socketAddresses
        self.plan = plan
        self.settings = settings
        ledger = DeliveryLedger(plan, window: window)
        buffer = .allocate(byteCount: Self.readSize, alignment: 16)
        let prefix = "bench/\(String(UInt32.random(in: 0...UInt32.max), radix: 36))"
        let topics = (0..<plan.topics).map { "\(prefix)/\($0)" }
        self.topics = topics
        streams = plan.streams.enumerated().map { index, stream in
            let message = MessageMarker.message(stream: index, size: settings.messageSize)
            let payload = settings.wireProtocol.publish(message, to: topics[stream.topic])
            return Outgoing(
                publisher: stream.publisher, payload: payload, markerIndex: MessageMarker.byteIndex(in: payload))
        }
        let publishers = (0..<plan.publishers).map {
            LoadConnection(
                role: .publisher, ordinal: $0,
                address: settings.publisherAddresses[$0 % settings.publisherAddresses.count])
        }
        let subscribers = (0..<plan.subscribers).map {
            LoadConnection(
                role: .subscriber, ordinal: $0,
                address: settings.subscriberAddresses[$0 % settings.subscriberAddresses.count])
        }
        connections = publishers + subscribers
    }

    deinit { buffer.deallocate() }

    var publishers: Range<Int> { 0..<plan.publishers }
    var subscribers: Range<Int> { plan.publishers..<connections.count }

    func topics(of connection: LoadConnection) -> [String] {
        switch connection.role {
        case .subscriber: [topics[plan.topic(of: connection.ordinal)]]
        // The first publisher creates all topics, including those of the other publishers.
        case .publisher where connection.ordinal == 0 && !settings.wireProtocol.isPublisherBoundToTopic: topics
        case .publisher: plan.topics(of: connection.ordinal).map { topics[$0] }
        }
    }

    func socketAddress(of connection: LoadConnection) -> SocketAddress {
        guard let socketAddress = socketAddresses[connection.address.description] else {
            preconditionFailure("the address was not resolved")
        }
        return socketAddress
    }

    // MARK: Sending

    /// Adds one message to a publisher's send buffer. Each call uses the next pair of publisher and topic. Returns
    /// false if too many messages are in flight.
    mutating func publish(since: UInt64) -> Bool {
        let stream = nextStream
        guard let number = ledger.next(stream) else { return false }
        nextStream = stream + 1 == streams.count ? 0 : stream + 1
        ledger.publishes(stream, since: since)
        MessageMarker.number(number, in: &streams[stream].payload, at: streams[stream].markerIndex)
        let publisher = streams[stream].publisher
        FrameEncoder.frame(
            settings.wireProtocol.sendsText ? .text : .binary, streams[stream].payload[...], mask: Self.mask,
            into: &connections[publisher].outgoing)
        touched.insert(publisher)
        return true
    }

    /// Flushes the send buffers of all publishers, with one system call each.
    mutating func flushPublishers() throws(CommandFailure) {
        for publisher in touched { try flush(publisher) }
        touched.removeAll(keepingCapacity: true)
    }

    /// Sends frames on a connection.
    mutating func send(_ frames: [[UInt8]], on index: Int) throws(CommandFailure) {
        for frame in frames {
            FrameEncoder.frame(
                settings.wireProtocol.sendsText ? .text : .binary, frame[...], mask: Self.mask,
                into: &connections[index].outgoing)
        }
        try flush(index)
    }

    /// Flushes a connection's send buffer. If the socket is full, asks the poller to report when it is writable again.
    mutating func flush(_ index: Int) throws(CommandFailure) {
        let descriptor = connections[index].descriptor
        guard descriptor >= 0 else { return }
        let isDone = connections[index].flush()
        guard isDone == connections[index].awaitsWritable else { return }
        connections[index].awaitsWritable = !isDone
        try poller.change(descriptor, token: index, writable: !isDone)
    }

    /// A new random masking key for each frame (RFC 6455 §5.3).
    private static var mask: MaskingKey { MaskingKey(word: .random(in: 0...UInt32.max)) }

    // MARK: Receiving

    /// Reads once from a connection and processes all complete frames.
    mutating func read(_ index: Int) throws(CommandFailure) {
        let count = recv(connections[index].descriptor, buffer.baseAddress, buffer.count, 0)
        guard count > 0 else {
            if count < 0, errno == EAGAIN || errno == EINTR { return }
            return try connectionEnded(index, count == 0 ? "the broker closed it" : String(cString: strerror(errno)))
        }
        let now = LoadClock.now
        tally.reads += 1
        tally.bytes += count
        if connections[index].unparsed.isEmpty {
            let bytes = UnsafeRawBufferPointer(rebasing: buffer[..<count])
            let consumed = try process(bytes, on: index, at: now)
            guard consumed < count, connections[index].descriptor >= 0 else { return }
            connections[index].unparsed.append(contentsOf: bytes[consumed...])
        } else {
            var unparsed: [UInt8] = []
            swap(&unparsed, &connections[index].unparsed)
            unparsed.append(contentsOf: buffer[..<count])
            let consumed = try unparsed.withUnsafeBufferPointer { (bytes) throws(CommandFailure) -> Int in
                try process(UnsafeRawBufferPointer(bytes), on: index, at: now)
            }
            guard connections[index].descriptor >= 0 else { return }
            unparsed.removeFirst(consumed)
            swap(&unparsed, &connections[index].unparsed)
        }
    }

    /// Processes the handshake response if the connection is waiting for it. Then processes all complete frames.
    /// Returns the number of bytes consumed.
    private mutating func process(
        _ bytes: UnsafeRawBufferPointer, on index: Int, at now: UInt64
    ) throws(CommandFailure) -> Int {
        var position = 0
        if case .handshaking = connections[index].phase {
            guard let end = try readHandshakeResponse(bytes, on: index) else { return 0 }
            position = end
        }
        while connections[index].descriptor >= 0 {
            let rest = UnsafeRawBufferPointer(rebasing: bytes[position...])
            let parsed: FrameHeader?
            do throws(ProtocolViolation) {
                parsed = try FrameHeader.parse(rest, for: .client, allowedBits: 0)
            } catch {
                throw .broken("the broker violated the WebSocket protocol: \(error.reason)")
            }
            guard let header = parsed else { break }
            guard header.payloadCount <= Self.frameLimit else {
                throw .broken("the broker sent a frame that is too large")
            }
            let end = header.count + header.payloadCount
            guard end <= rest.count else { break }
            position += end
            try frame(header.opcode, UnsafeRawBufferPointer(rebasing: rest[header.count..<end]), on: index, at: now)
        }
        return position
    }

    private mutating func frame(
        _ opcode: Opcode, _ payload: UnsafeRawBufferPointer, on index: Int, at now: UInt64
    ) throws(CommandFailure) {
        switch opcode {
        case .text, .binary, .continuation:
            if index >= plan.publishers, deliver(payload, to: index - plan.publishers, at: now) { return }
            for notice in settings.wireProtocol.read(Array(payload)) { try process(notice, on: index) }
        case .ping:
            FrameEncoder.pong(Array(payload), mask: Self.mask, into: &connections[index].outgoing)
            try flush(index)
        case .pong: break
        case .close:
            let code = payload.count >= 2 ? Int(payload[0]) << 8 | Int(payload[1]) : 1005
            try connectionEnded(index, "closed with \(code) \(String(decoding: payload.dropFirst(2), as: UTF8.self))")
        }
    }

    /// Records the delivery of each test message in a frame. Returns whether the frame contained any.
    private mutating func deliver(_ payload: UnsafeRawBufferPointer, to subscriber: Int, at now: UInt64) -> Bool {
        var position = 0
        while let found = MessageMarker.find(in: payload, from: position, size: settings.messageSize) {
            ledger.delivered(found, to: subscriber, at: now)
            position = found.end
        }
        return position > 0
    }
}

/// Counts events other than deliveries.
struct LoadTally: Equatable, Sendable {
    /// The number of reads.
    var reads = 0
    /// The number of received bytes.
    var bytes = 0
    /// Connections that had become ready and were later closed by the broker.
    var ended = 0
    /// The reason given when a connection was last closed or refused.
    var lastEnd = ""
    /// Connection attempts that failed because the broker was overloaded or did not answer.
    var turnedAway = 0
    /// How many times the broker reported a gap in the messages.
    var gaps = 0
    /// Messages that were due but not published, because too many were in flight.
    var heldBack = 0
}
