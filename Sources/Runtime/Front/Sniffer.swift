import Dialects
import NIOCore
import WebSocket

/// The first handler of a connection. It reads the first request head and decides which handler serves the client.
///
/// WebSocket upgrades and event streams are accepted here, without creating any HTTP handlers. Everything else,
/// including invalid requests, goes unchanged to an ``HTTPRelay``, which also handles later upgrades.
///
/// MQTT is recognized by its first bytes, which never start a valid HTTP request.
final class Sniffer: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let loop: FrontLoop
    private let shared: FrontShared
    private let isSecure: Bool
    private let servesHTTP: Bool
    private var received = ByteBuffer()
    private var timeout: HeadTimeouts.Ticket?
    private var isDecided = false
    /// Whether this handler has received any bytes. On a TLS connection, bytes arrive here only after the handshake is
    /// complete.
    private(set) var hasInput = false
    /// Whether another handler has taken over the connection.
    private var isReplaced = false

    /// - Parameters:
    ///   - isSecure: whether the channel uses TLS.
    ///   - servesHTTP: false on a port that is only for MQTT.
    init(loop: FrontLoop, shared: FrontShared, isSecure: Bool, servesHTTP: Bool) {
        self.servesHTTP = servesHTTP
        self.loop = loop
        self.shared = shared
        self.isSecure = isSecure
    }

    func handlerAdded(context: ChannelHandlerContext) { timeout = loop.headTimeouts.start(for: context.channel) }

    /// Restarts the timeout for the client's request head. Does nothing if the timeout has already expired.
    func restartTimeout() { timeout = timeout.flatMap(loop.headTimeouts.restart) }

    private func cancelTimeout() {
        if let ticket = timeout.take() { loop.headTimeouts.cancel(ticket) }
    }

    func handlerRemoved(context: ChannelHandlerContext) { ended(context) }

    private func ended(_ context: ChannelHandlerContext) {
        // TLS can deliver input after the channel has closed. Ignore that input. It could start a session on the closed
        // channel, and that session would never end.
        isDecided = true
        cancelTimeout()
        if !isReplaced { loop.removeClosed(context.channel) }
    }

    func channelInactive(context: ChannelHandlerContext) {
        ended(context)
        context.fireChannelInactive()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        hasInput = true
        var bytes = unwrapInboundIn(data)
        // A request head ends with a line break, so parse only when a line break arrives. Otherwise a slow client would
        // cause a full parse every few bytes.
        let endsLine = bytes.withUnsafeReadableBytes { $0.contains(0x0A) }
        // A refused client can keep sending while TLS shuts down. That input is dropped.
        guard !isDecided else { return }
        if received.readableBytes == 0 { received = bytes } else { received.writeBuffer(&bytes) }
        if !servesHTTP || received.withUnsafeReadableBytes(DialectTable.beginsSocket) {
            isDecided = true
            let negotiator = UpgradeNegotiator(loop: loop, shared: shared, channel: context.channel, isSecure: isSecure)
            return replace(context) { try $0.addHandler(negotiator.acceptSocket()) }
        }
        let limit = loop.settings.headLimit
        guard endsLine || received.readableBytes >= limit else { return }
        do throws(HeadError) {
            let parsed = try received.withUnsafeReadableBytes { (raw) throws(HeadError) in
                try RequestHead.parse(raw, limit: limit)
            }
            guard let (head, consumed) = parsed else { return }
            isDecided = true
            cancelTimeout()
            let lines = loop.settings.headFieldLimit
            guard head.fields.count <= lines else { return refuseHead("\(lines) header lines", context) }
            decide(head, consumed, context)
        } catch {
            isDecided = true
            cancelTimeout()
            if case .tooLarge = error { return refuseHead("\(limit) bytes", context) }
            handToHTTP(context)
        }
    }

    private func decide(_ head: RequestHead, _ consumed: Int, _ context: ChannelHandlerContext) {
        let negotiator = UpgradeNegotiator(loop: loop, shared: shared, channel: context.channel, isSecure: isSecure)
        guard let request = negotiator.upgradeRequest(head) else { return handToHTTP(context) }
        switch negotiator.decide(request, keepsAlive: false) {
        case .refuse(let response, _): end(with: response, context)
        case .accept(let connection):
            received.moveReaderIndex(forwardBy: consumed)
            replace(context) { try $0.addHandler(connection(), name: "client") }
        }
    }

    private func refuseHead(_ limit: String, _ context: ChannelHandlerContext) {
        loop.counters[.largeHeads] += 1
        end(with: UpgradeRefusal.headTooLarge(limit), context)
    }

    /// Writes a response and closes the connection.
    private func end(with response: [UInt8], _ context: ChannelHandlerContext) {
        let channel = context.channel
        context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: response))).whenComplete { _ in
            channel.close(promise: nil)
        }
    }

    private func handToHTTP(_ context: ChannelHandlerContext) {
        replace(context) { try $0.addHandler(HTTPRelay(front: loop.port, shared: shared, isSecure: isSecure)) }
    }

    /// Adds the next handlers, passes them the received bytes, and removes this handler.
    private func replace(
        _ context: ChannelHandlerContext, _ add: (ChannelPipeline.SynchronousOperations) throws -> Void
    ) {
        do {
            try add(context.pipeline.syncOperations)
        } catch {
            return context.close(promise: nil)
        }
        isReplaced = true
        if received.readableBytes > 0 {
            context.fireChannelRead(wrapInboundOut(received))
            context.fireChannelReadComplete()
        }
        received = ByteBuffer()
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }

    typealias InboundOut = ByteBuffer
}

extension Credentials {
    /// Reads the credentials of a request. `Authorization` has priority over `?token=`, and both have priority over the
    /// cookie.
    init(_ head: RequestHead, cookieName: String) {
        self.init(
            token: bearerToken(head.fields["Authorization"]) ?? head.queryItem("token"),
            cookie: cookieValue(named: cookieName, in: head.fields.all("Cookie")), origin: head.fields["Origin"],
            host: head.fields["Host"])
    }
}

/// Extracts the token from `Bearer TOKEN`. For any other scheme, returns an empty string, which is later rejected as an
/// invalid token.
func bearerToken(_ authorization: String?) -> String? {
    guard let authorization else { return nil }
    let words = authorization.split(separator: " ", maxSplits: 1)
    guard words.count == 2, words[0].lowercased() == "bearer" else { return "" }
    return String(words[1].drop { $0 == " " })
}

/// The value of a cookie (RFC 6265 §5.4); nil if it was not sent.
func cookieValue(named name: String, in headers: [String]) -> String? {
    for pair in headers.flatMap({ $0.split(separator: ";") }) {
        let parts = pair.drop { $0 == " " }.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
        if parts.count == 2, parts[0] == name { return String(parts[1]) }
    }
    return nil
}
