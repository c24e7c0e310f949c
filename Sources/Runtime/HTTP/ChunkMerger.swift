import NIOCore
import NIOHTTPTypes

/// Joins the chunks of a request body that arrive in one read.
///
/// One read can hold ten thousand chunks. Each would need an entry in the queues between the event loop and the request
/// handler, and these queues keep their memory for as long as the connection is open.
final class ChunkMerger: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPRequestPart
    typealias InboundOut = HTTPRequestPart

    private var body: ByteBuffer?

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if case .body(let chunk) = unwrapInboundIn(data) {
            body.setOrWriteImmutableBuffer(chunk)
        } else {
            forwardBody(context)
            context.fireChannelRead(data)
        }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        forwardBody(context)
        context.fireChannelReadComplete()
    }

    private func forwardBody(_ context: ChannelHandlerContext) {
        if let merged = body.take() { context.fireChannelRead(wrapInboundOut(.body(merged))) }
    }
}
