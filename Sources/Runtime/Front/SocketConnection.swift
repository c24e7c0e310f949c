import Broker
import Dialects
import Glibc
import NIOCore

/// A connection whose protocol runs directly on TCP or TLS. The protocol adapter (`Dialect`) gets the bytes as they
/// arrive, and finds the boundaries of messages itself.
final class SocketConnection: DuplexConnection {
    override func open(on transport: Transport) {
        // The node sends no pings on this transport. The client may send none either, so use TCP keepalive to detect
        // that it is gone.
        transport.setOption(SO_KEEPALIVE, at: SOL_SOCKET, to: 1)
        super.open(on: transport)
    }

    /// The maximum number of input bytes that are processed at a time.
    private static let bytesAtOnce = TransientReceiveAllocator.most

    override func decode(_ input: UnsafeRawBufferPointer) -> Int {
        let bytes = input.prefix(Self.bytesAtOnce)
        guard stage == .open, let steps = dialect.steps(forBinary: Array(bytes)) else { return input.count }
        loop.counters[.bytesReceived] += UInt64(bytes.count)
        var requests: [(connection: ConnectionID, request: Request)] = []
        perform(steps, &requests)
        // This code sees only bytes, so it cannot count the client's messages. Count requests instead: nearly every
        // message causes exactly one request.
        loop.counters[.messagesReceived] += UInt64(requests.count)
        messageRate.count += UInt64(requests.count)
        var noOps = NoOpMessages()
        noOps.note(steps, forBinaryOf: bytes.count)
        submit(&requests, charging: &noOps, size: bytes.count)
        return bytes.count
    }

    /// Stops sending, but keeps reading and discarding the client's input for up to `timeouts.close`. If the socket
    /// closed while input was still arriving, TCP would reset the connection, and the client could lose the node's last
    /// message.
    override func close(code: UInt16, _ reason: String) {
        guard stage == .open, let connection else { return }
        if code == 1000 { recordEnd(because: "the client closed it") } else { recordEnd(withCode: code, reason) }
        if code == 1002 { loop.counters[.violations] += 1 }
        writeLastMessage(code: code, reason)
        loop.excludeFromBatch(connection)
        flush()
        loop.directSender.disallow(connection)
        guard stage == .open else { return }
        stage = .closing
        setReading(true)
        closeLater()
        transport?.afterWrites { self.loop.eventLoop.assumeIsolated().execute { self.transport?.closeOutput() } }
    }
}
