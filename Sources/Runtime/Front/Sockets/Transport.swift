import Glibc
import NIOCore

/// Access to a connection's socket, either directly or through a NIO channel. Do not keep a copy of this value, because
/// a connection can switch from direct access to a channel.
enum Transport {
    case bare(BareSocket)
    /// Access through a NIO channel. The value is the context of the channel's last handler.
    case channel(ChannelHandlerContext)

    /// The address of the other end of the socket.
    var peer: NetworkAddress? {
        switch self {
        case .bare(let socket): socket.peer
        case .channel(let context): NetworkAddress(context.channel.remoteAddress)
        }
    }

    /// The socket's descriptor; nil if it has closed.
    var descriptor: CInt? {
        switch self {
        case .bare(let socket): socket.reader == nil ? nil : socket.descriptor
        case .channel(let context): context.channel.descriptor
        }
    }

    /// Becomes false when the buffered output exceeds the high watermark, and true again below the low watermark.
    var isWritable: Bool {
        if case .channel(let context) = self { context.channel.isWritable } else { true }
    }

    /// The output that the socket has not accepted yet, in bytes.
    var bufferedBytes: Int {
        guard case .channel(let context) = self else { return 0 }
        return context.channel.unsentBytes
    }

    /// Sets a socket option. Does nothing if the socket has closed.
    func setOption(_ name: CInt, at level: CInt, to value: CInt) {
        guard let descriptor else { return }
        var value = value
        setsockopt(descriptor, level, name, &value, socklen_t(MemoryLayout<CInt>.size))
    }

    func setReading(_ isReading: Bool) {
        switch self {
        case .bare(let socket): socket.setReading(isReading)
        case .channel(let context):
            do {
                try context.channel.syncOptions?.setOption(.autoRead, value: isReading)
                if isReading { context.read() }
            } catch {
                // The channel has just closed; `channelInactive` follows.
                context.close(promise: nil)
            }
        }
    }

    /// Calls `action` when the socket has accepted all buffered output, or has closed.
    func afterWrites(_ action: @escaping () -> Void) {
        guard case .channel(let context) = self else { return action() }
        // This empty write completes after all earlier writes, even with TLS.
        context.writeAndFlush(NIOAny(ByteBuffer())).assumeIsolated().whenComplete { _ in action() }
    }

    /// Calls `action` when the connection has closed.
    func whenClosed(_ action: @escaping () -> Void) {
        switch self {
        case .bare(let socket): socket.whenClosed(action)
        case .channel(let context): context.channel.closeFuture.assumeIsolated().whenComplete { _ in action() }
        }
    }

    /// Closes the sending side.
    func closeOutput() {
        switch self {
        case .bare(let socket): socket.closeOutput()
        case .channel(let context): context.closeOutput(promise: nil)
        }
    }

    /// Closes the connection, and drops the buffered output.
    func close() {
        switch self {
        case .bare(let socket): socket.close()
        case .channel(let context): context.close(promise: nil)
        }
    }
}

extension Channel {
    /// The output that the socket has not accepted yet, in bytes. Use it only on the channel's event loop.
    var unsentBytes: Int { (try? syncOptions?.getOption(.bufferedWritableBytes)) ?? 0 }

    /// The descriptor of the channel's socket; nil if it has closed. Use it only on the channel's event loop.
    var descriptor: CInt? {
        // We could call `withUnsafeTransportIfAvailable` here, but it is many times slower than this cast, because it
        // casts to a constrained protocol type.
        guard let core = self as? any NIOTransportAccessibleChannelCore else { return nil }
        func descriptor(of core: some NIOTransportAccessibleChannelCore) -> CInt? {
            try? core.withUnsafeTransport { $0 as? CInt }
        }
        return descriptor(of: core)
    }
}
