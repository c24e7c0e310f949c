import Glibc
import NIOCore
import NIOPosix

/// Receives the input of a ``BareSocket``.
protocol SocketReader: AnyObject {
    /// Processes received bytes. They are valid only during this call.
    func receive(_ bytes: UnsafeRawBufferPointer)

    /// Called when the socket has closed. It is not called if a NIO channel has taken over the socket.
    ///
    /// - Parameter permit: the connection's permit. The implementation must call `permit.end()`. Until then, the
    ///   connection counts toward the connection limits.
    func socketClosed(wasReset: Bool, permit: ConnectionPermit)
}

/// A client's socket without a NIO channel. Confined to its loop.
///
/// Every connection starts with a bare socket, which needs far less memory and CPU time than a channel. A bare socket
/// cannot buffer output and has no handlers. So the connection gets a channel if it uses TLS or HTTP, or if the client
/// reads too slowly. It then keeps the channel until it closes.
final class BareSocket: PolledSocket {
    let descriptor: CInt
    private var isReading = true
    /// The address of the other end of the socket.
    let peer: NetworkAddress?
    /// The receiver of the socket's input. It becomes nil when the socket closes or a NIO channel takes it over. From
    /// then on, all methods do nothing, because the descriptor may have been reused for another connection.
    private(set) var reader: (any SocketReader)?
    private let loop: FrontLoop
    private let permit: ConnectionPermit
    private var receiveBuffer: ReceiveBuffer?
    private var onClose: (() -> Void)?

    /// Takes over the descriptor and the permit. Call ``start(reader:)`` next.
    init(
        _ descriptor: CInt, from peer: NetworkAddress?, permit: ConnectionPermit, receiveBuffer: ReceiveBuffer?,
        loop: FrontLoop
    ) {
        self.descriptor = descriptor
        self.peer = peer
        self.permit = permit
        self.receiveBuffer = receiveBuffer
        self.loop = loop
    }

    /// Starts to read. Closes the socket if the loop cannot watch it.
    func start(reader: any SocketReader) {
        self.reader = reader
        do { try loop.poller.add(self) } catch { close() }
    }

    // MARK: Input

    /// Passes all further input to another reader.
    func replaceReader(with next: any SocketReader) { if reader != nil { reader = next } }

    func setReading(_ isReading: Bool) {
        guard reader != nil, isReading != self.isReading else { return }
        self.isReading = isReading
        loop.poller.setReading(isReading, of: descriptor)
    }

    /// Reads from the socket once. If the peer has hung up, reads all remaining input, even while reading is paused.
    /// This matches the behavior of a NIO channel.
    func readInput(hasHungUp: Bool) {
        guard isReading || hasHungUp else { return }
        let buffer = loop.poller.readBuffer
        while let reader {
            let count = recv(descriptor, buffer.baseAddress, buffer.count, 0)
            if count < 0, errno == EAGAIN || errno == EINTR { return }
            guard count > 0 else { return close(wasReset: count < 0) }
            receiveBuffer?.recordRead(of: count, from: descriptor)
            reader.receive(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
            guard hasHungUp else { return }
        }
    }

    /// Reads from the socket, and sends the resulting output at once. The loop is probably idle, so waiting would
    /// rarely collect more output.
    func readInputAlone(hasHungUp: Bool) {
        loop.flush(after: { readInput(hasHungUp: hasHungUp) })
    }

    // MARK: The end

    /// Sets the action to call when the connection closes, and replaces any previous action. The action is called even
    /// if a NIO channel has taken over the socket by then.
    func whenClosed(_ action: @escaping () -> Void) { onClose = action }

    /// Closes the sending side.
    func closeOutput() { if reader != nil { shutdown(descriptor, CInt(SHUT_WR)) } }

    func close(wasReset: Bool = false) {
        guard let reader = detach() else { return }
        loop.lingering.close(descriptor, from: peer)
        reportEnd(to: reader, wasReset: wasReset)
    }

    /// Hands the socket over to a new SwiftNIO channel. The event loop then tracks the channel and its
    /// ``ConnectionPermit``. When this method returns, either the handlers are in the channel's pipeline, or the socket
    /// has closed.
    func moveToChannel(with handlers: [any ChannelHandler]) {
        guard let reader = detach() else { return }
        var channel: (any Channel)?
        do {
            let opened = try ClientBootstrap(group: loop.eventLoop).withConnectedSocket(descriptor).completedValue()
            channel = opened
            let marks = ChannelOptions.Types.WriteBufferWaterMark(
                low: loop.settings.output.lowWatermark, high: loop.settings.output.highWatermark)
            let options = opened.syncOptions
            try options?.setOption(.writeBufferWaterMark, value: marks)
            try options?.setOption(.recvAllocator, value: TransientReceiveAllocator())
            try options?.setOption(.maxMessagesPerRead, value: 1)
            if !isReading { try options?.setOption(.autoRead, value: false) }
            loop.sessionlessChannels.register(opened, permit)
            let memory = SocketMemoryHandler(descriptor, from: peer, receiveBuffer: receiveBuffer.take(), loop: loop)
            try opened.pipeline.syncOperations.addHandler(memory)
            for handler in handlers { try opened.pipeline.syncOperations.addHandler(handler) }
            if let action = onClose.take() { opened.closeFuture.assumeIsolated().whenComplete { _ in action() } }
        } catch {
            // If NIO failed to create the channel, it has already closed the descriptor.
            if let channel {
                _ = loop.sessionlessChannels.removePermit(of: channel)
                channel.close(promise: nil)
            }
            reportEnd(to: reader, wasReset: true)
        }
    }

    /// Stops watching the socket, and returns its reader; nil if the socket is already detached.
    private func detach() -> (any SocketReader)? {
        guard let reader = reader.take() else { return nil }
        loop.poller.remove(descriptor)
        return reader
    }

    private func reportEnd(to reader: any SocketReader, wasReset: Bool) {
        receiveBuffer = nil
        onClose.take()?()
        reader.socketClosed(wasReset: wasReset, permit: permit)
    }
}
