import HTTPTypes
import NIOCore
import NIOHTTP1
import NIOHTTPTypes

/// Enforces the timeouts of one HTTP connection. Closes the connection if it is idle, if a request does not arrive in
/// time, or if the client stops reading a response. Also answers with 431 if a request head is too large. Only the
/// connection's event loop may use this handler.
final class HTTPWatch: ChannelDuplexHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPRequestPart
    typealias InboundOut = HTTPRequestPart
    typealias OutboundIn = HTTPResponsePart
    typealias OutboundOut = HTTPResponsePart

    private let fronts: [ObjectIdentifier: FrontPort]
    private let idleTimeout: TimeAmount
    /// The number of requests that have begun to arrive, but whose response is not complete yet.
    private var unanswered = 0
    private var isReadingRequest = false
    /// When the idle timeout expires. `timer` may be set to an earlier time.
    private var deadline = NIODeadline.distantFuture
    private var timer: Scheduled<Void>?
    /// This timer runs while the channel is not writable, which means that the client is not reading its response.
    private var unreadResponseTimer: Scheduled<Void>?

    init(fronts: [ObjectIdentifier: FrontPort], idleTimeout: TimeAmount) {
        self.fronts = fronts
        self.idleTimeout = idleTimeout
    }

    func handlerAdded(context: ChannelHandlerContext) { restartTimer(context) }

    func handlerRemoved(context: ChannelHandlerContext) { cancelTimers() }

    private func cancelTimers() {
        timer.take()?.cancel()
        unreadResponseTimer.take()?.cancel()
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        unreadResponseTimer.take()?.cancel()
        let channel = context.channel
        if !channel.isWritable {
            unreadResponseTimer = context.eventLoop.assumeIsolated().scheduleTask(in: idleTimeout) {
                self.count(channel) { $0[.idle] += 1 }
                channel.close(promise: nil)
            }
        }
        context.fireChannelWritabilityChanged()
    }

    func channelInactive(context: ChannelHandlerContext) {
        cancelTimers()
        context.fireChannelInactive()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch unwrapInboundIn(data) {
        case .head:
            unanswered += 1
            isReadingRequest = true
            restartTimer(context)
        case .body: break
        case .end: isReadingRequest = false
        }
        context.fireChannelRead(data)
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        if case .end = unwrapOutboundIn(data) {
            // A request whose head cannot be parsed gets a response, but was never counted.
            unanswered = max(0, unanswered - 1)
            if unanswered == 0 { restartTimer(context) }
        }
        context.write(data, promise: promise)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard case HTTPParserError.headerOverflow = error else { return context.fireErrorCaught(error) }
        count(context.channel) { $0[.largeHeads] += 1 }
        guard unanswered == 0 else { return context.close(promise: nil) }
        let fields: HTTPFields = [.connection: "close", .contentLength: "0"]
        context.write(
            wrapOutboundOut(.head(HTTPResponse(status: .requestHeaderFieldsTooLarge, headerFields: fields))),
            promise: nil)
        let channel = context.channel
        context.writeAndFlush(wrapOutboundOut(.end(nil))).whenComplete { _ in channel.close(promise: nil) }
    }

    /// Restarts the idle timeout. A running timer is kept, because SwiftNIO cancels a timer by searching all timers of
    /// the event loop.
    private func restartTimer(_ context: ChannelHandlerContext) {
        deadline = .now() + idleTimeout
        if timer == nil { setTimer(for: context.channel) }
    }

    private func setTimer(for channel: any Channel) {
        timer = channel.eventLoop.assumeIsolated().scheduleTask(deadline: deadline) { self.closeIfIdle(channel) }
    }

    private func closeIfIdle(_ channel: any Channel) {
        timer = nil
        // Once a request has arrived completely, there is no time limit for answering it.
        guard channel.isActive, isReadingRequest || unanswered == 0 else { return }
        guard deadline <= NIODeadline.now() else { return setTimer(for: channel) }
        count(channel) { $0[.idle] += 1 }
        channel.close(promise: nil)
    }

    private func count(_ channel: any Channel, _ body: (inout FrontCounters) -> Void) {
        guard let loop = fronts[ObjectIdentifier(channel.eventLoop)]?.confined else { return }
        body(&loop.counters)
    }
}
