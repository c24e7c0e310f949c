import NIOCore
import NIOSSL

/// The handler of a listening socket. It passes each new connection to the event loop that will serve it. That loop
/// checks the connection limits and adds the first channel handlers.
///
/// This class is faster than using the child options and the child initializer of `ServerBootstrap`. With those, NIO
/// creates several futures for each option, and hands each connection over three times between the accepting loop and
/// the serving loop.
final class Acceptor: ChannelInboundHandler, Sendable {
    typealias InboundIn = any Channel

    private let fronts: [ObjectIdentifier: FrontPort]
    private let shared: FrontShared
    private let security: InUse<NIOSSLContext?>?
    private let servesHTTP: Bool

    init(
        fronts: [ObjectIdentifier: FrontPort], shared: FrontShared, security: InUse<NIOSSLContext?>?, servesHTTP: Bool
    ) {
        self.fronts = fronts
        self.shared = shared
        self.security = security
        self.servesHTTP = servesHTTP
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let channel = unwrapInboundIn(data)
        if channel.eventLoop === context.eventLoop {
            admit(channel)
        } else {
            channel.eventLoop.execute { self.admit(channel) }
        }
        // Pass the new channel directly to the end of the pipeline, to skip the handler of `ServerBootstrap`. NIO then
        // queues a task that activates the channel if it is still open. A loop runs its tasks in order, so `admit` has
        // set up or closed the channel by then.
        context.channel._channelCore.channelRead0(data)
    }

    private func admit(_ channel: any Channel) {
        guard let front = fronts[ObjectIdentifier(channel.eventLoop)] else {
            preconditionFailure("a connection was accepted on an unknown event loop")
        }
        guard let loop = front.confined, !loop.isStopping else { return channel.close(promise: nil) }
        guard let permit = shared.admission.accept(channel.remoteAddress) else {
            loop.counters[.turnedAway] += 1
            return channel.close(promise: nil)
        }
        loop.register(channel, permit)
        do {
            let (options, pipeline) = (channel.syncOptions, channel.pipeline.syncOperations)
            let marks = ChannelOptions.Types.WriteBufferWaterMark(
                low: loop.settings.outboundLowMark, high: loop.settings.outboundHighMark)
            try options?.setOption(.writeBufferWaterMark, value: marks)
            try options?.setOption(.recvAllocator, value: TransientReceiveAllocator())
            try options?.setOption(.maxMessagesPerRead, value: 1)
            let sniffer = Sniffer(loop: loop, shared: shared, isSecure: security != nil, servesHTTP: servesHTTP)
            if let context = security?.value {
                let address = NetworkAddress(channel.remoteAddress)?.subscriber
                try pipeline.addHandler(TLSThrottle(scheduler: loop.handshakes, address: address, sniffer: sniffer))
                try pipeline.addHandler(NIOSSLServerHandler(context: context))
            }
            try pipeline.addHandler(sniffer, name: "sniffer")
        } catch {
            // The channel has just closed.
            loop.removeClosed(channel)
            channel.close(promise: nil)
        }
    }
}
