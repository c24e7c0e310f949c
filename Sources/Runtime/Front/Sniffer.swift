import Dialects
import Glibc
import NIOCore
import WebSocket

/// Reads the first bytes of a new connection, detects the protocol, and chooses a handler for it.
///
/// The sniffer itself accepts WebSocket upgrades and event streams, without creating any HTTP handlers. It also refuses
/// request heads that are too large. Other HTTP requests, including invalid ones, go unchanged to an ``HTTPRelay``. The
/// relay also handles later upgrades on that connection.
///
/// MQTT is recognized by its first bytes, which never start a valid HTTP request.
final class Sniffer: ChannelInboundHandler, RemovableChannelHandler, SocketReader {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// An upgrade request up to this size never waits. Checking it is cheap, and waiting would need a channel.
    private static let cheapHeadBytes = 1_024

    private let loop: FrontLoop
    private let shared: FrontShared
    private let isSecure: Bool
    private let servesHTTP: Bool
    /// Nil once the connection has closed or another handler has taken it over.
    private var transport: Transport?
    /// The start of an incomplete request head.
    private var received: [UInt8] = []
    private var timeout: HeadTimeouts.Ticket?
    private var isDecided = false
    /// Whether this handler has received any bytes. On a TLS connection, bytes arrive here only after the handshake is
    /// complete.
    private(set) var hasInput = false
    /// Whether another handler has taken over the connection.
    private var isReplaced = false

    /// - Parameters:
    ///   - isSecure: whether the connection uses TLS.
    ///   - servesHTTP: false on a port that is only for MQTT.
    init(loop: FrontLoop, shared: FrontShared, isSecure: Bool, servesHTTP: Bool) {
        self.servesHTTP = servesHTTP
        self.loop = loop
        self.shared = shared
        self.isSecure = isSecure
    }

    /// Starts to read from a new connection.
    func start(on socket: BareSocket) {
        transport = .bare(socket)
        timeout = loop.headTimeouts.start(for: self)
        socket.start(reader: self)
    }

    func handlerAdded(context: ChannelHandlerContext) { transport = .channel(context) }

    /// Restarts the timeout for the client's request head. Does nothing if the timeout has already expired.
    func restartTimeout() { timeout = timeout.flatMap(loop.headTimeouts.restart) }

    private func cancelTimeout() {
        if let ticket = timeout.take() { loop.headTimeouts.cancel(ticket) }
    }

    // MARK: The end

    func close() { transport?.close() }

    private func evict() {
        loop.countEviction(of: nil, on: transport?.descriptor)
        stopSniffing()
        close()
    }

    func socketClosed(wasReset: Bool, permit: ConnectionPermit) {
        permit.end()
        end()
    }

    func handlerRemoved(context: ChannelHandlerContext) { ended(context) }

    func channelInactive(context: ChannelHandlerContext) {
        ended(context)
        context.fireChannelInactive()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

    private func ended(_ context: ChannelHandlerContext) {
        end()
        if !isReplaced { loop.sessionlessChannels.removeClosed(context.channel) }
    }

    private func end() {
        // TLS can deliver input after the channel has closed. Ignore that input. It could start a session on the closed
        // channel, and that session would never end.
        stopSniffing()
        transport = nil
    }

    private func stopSniffing() {
        isDecided = true
        received = []
        cancelTimeout()
    }

    // MARK: The first request

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        unwrapInboundIn(data).withUnsafeReadableBytes { receive($0) }
    }

    func receive(_ bytes: UnsafeRawBufferPointer) {
        hasInput = true
        // A refused client can keep sending while TLS shuts down. That input is dropped.
        guard !isDecided else { return }
        // Check for a memory shortage before passing the input to the HTTP handlers. Once the handlers hold the input,
        // closing the connection does not free it immediately.
        if loop.mustRefuseInput(holding: received.count + bytes.count, unfinished: received.count) {
            return evict()
        }
        // The HTTP headers can only end at a line break, so parse only when one arrives. Otherwise a slow client would
        // cause a full parse every few bytes.
        let endsLine = bytes.contains(0x0A)
        if received.isEmpty {
            examine(bytes, endsLine: endsLine)
            if !isDecided { received = Array(bytes) }
        } else {
            received += bytes
            let input = received
            input.withUnsafeBytes { examine($0, endsLine: endsLine) }
        }
    }

    /// Examines all bytes that the client has sent so far. If they are enough to decide, either hands the connection to
    /// the right handler or refuses it.
    private func examine(_ input: UnsafeRawBufferPointer, endsLine: Bool) {
        guard let transport else { return }
        let negotiator = UpgradeNegotiator(loop: loop, shared: shared, transport: transport, isSecure: isSecure)
        if !servesHTTP || DialectTable.beginsSocket(input) {
            stopSniffing()
            return hand(input, to: negotiator.acceptSocket())
        }
        let limit = loop.settings.admission.headLimit
        guard endsLine || input.count >= limit else { return }
        let lines = loop.settings.admission.headFieldLimit
        // Parsing never waits for a turn, so it must not get thousands of lines.
        if input.count > Self.cheapHeadBytes, Self.hasMoreFields(than: lines, in: input) {
            stopSniffing()
            return refuseHead("\(lines) header lines")
        }
        do throws(HeadError) {
            guard let (head, consumed) = try RequestHead.parse(input, limit: limit) else { return }
            stopSniffing()
            guard head.fields.count <= lines else { return refuseHead("\(lines) header lines") }
            func decide() {
                guard let request = negotiator.upgradeRequest(head) else { return handToHTTP(input) }
                switch negotiator.decide(request, keepsAlive: false) {
                case .refuse(let response, _): end(with: response)
                case .accept(let connection):
                    hand(UnsafeRawBufferPointer(rebasing: input[consumed...]), to: connection())
                }
            }
            guard consumed > Self.cheapHeadBytes else { return decide() }
            // Checking a large request head can take milliseconds. If the loop has no time for that now, pass the
            // request to the `HTTPRelay`. The relay can do the WebSocket upgrade later.
            if !loop.input.runIfTimeIsLeft(decide) { handToHTTP(input) }
        } catch {
            stopSniffing()
            if case .tooLarge = error { return refuseHead("\(limit) bytes") }
            handToHTTP(input)
        }
    }

    /// Whether a request head, which may be incomplete, has more than `limit` header lines.
    private static func hasMoreFields(than limit: Int, in input: UnsafeRawBufferPointer) -> Bool {
        guard let base = input.baseAddress else { return false }
        // The request line is not a header.
        var (start, fieldCount) = (0, -1)
        while fieldCount <= limit {
            guard let lineFeed = memchr(base + start, 0x0A, input.count - start) else { return false }
            let end = base.distance(to: UnsafeRawPointer(lineFeed))
            // The parser also stops at an empty line, and at a line that does not end with CRLF.
            guard end - start > 1, input[end - 1] == 0x0D else { return false }
            start = end + 1
            fieldCount += 1
        }
        return true
    }

    private func refuseHead(_ limit: String) {
        loop.counters[.largeHeads] += 1
        end(with: UpgradeRefusal.headTooLarge(limit))
    }

    /// Writes a response and closes the connection.
    private func end(with response: [UInt8]) {
        switch transport {
        case .bare(let socket):
            // One call sends the whole response, because the response is short and the socket's send buffer is still
            // empty.
            _ = response.withUnsafeBytes { sendDirectly($0, to: socket.descriptor) }
            socket.close()
        case .channel(let context):
            let written = context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: response)))
            written.assumeIsolated().whenComplete { _ in self.close() }
        case nil: break
        }
    }

    private func hand(_ input: UnsafeRawBufferPointer, to connection: ClientConnection) {
        guard case .bare(let socket) = transport else { return replace(with: connection, passing: input) }
        transport = nil
        socket.replaceReader(with: connection)
        connection.open(on: .bare(socket))
        if !input.isEmpty { connection.receive(input) }
    }

    private func handToHTTP(_ input: UnsafeRawBufferPointer) {
        guard !loop.mustRefuseHTTPRequest(isFirst: true) else { return evict() }
        if case .bare(let socket) = transport { socket.moveToChannel(with: [self]) }
        replace(with: HTTPRelay(front: loop.port, shared: shared, isSecure: isSecure), passing: input)
    }

    /// Adds the next handler to the channel, passes it the input, and removes this handler.
    private func replace(with handler: any ChannelHandler, passing input: UnsafeRawBufferPointer) {
        guard case .channel(let context) = transport else { return }
        do {
            try context.pipeline.syncOperations.addHandler(handler)
        } catch {
            return context.close(promise: nil)
        }
        isReplaced = true
        if !input.isEmpty {
            context.fireChannelRead(wrapInboundOut(ByteBuffer(bytes: input)))
            context.fireChannelReadComplete()
        }
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }
}
