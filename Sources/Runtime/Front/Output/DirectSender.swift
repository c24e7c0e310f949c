import Broker

/// Sends a batch of frames straight to the sockets of its subscribers, bypassing their output queues. Confined to one
/// event loop.
final class DirectSender {
    /// The value in `descriptors` that means "do not send directly to this connection". It is used if the connection
    /// has queued frames, is closing, or uses TLS.
    private static var noDirectSend: CInt { -1 }

    /// The socket of each connection, by connection index.
    ///
    /// Swift's exclusivity checks are off, because each send would pay for several checks. This is safe because nothing
    /// calls back into this object while the array is being accessed.
    @exclusivity(unchecked) private var descriptors: ContiguousArray<CInt> = []
    /// The io_uring that sends the same bytes to many sockets with one system call. Nil if io_uring is unavailable,
    /// disabled, or no faster than separate calls.
    private let ring: SendRing?

    init(ring: SendRing?) {
        self.ring = ring
    }

    /// Whether io_uring is used to send to many sockets with one system call.
    var hasRing: Bool { ring != nil }

    /// Allows direct sends to a connection's socket. The connection must have no other pending output.
    func allow(_ connection: ConnectionID, _ descriptor: CInt) {
        let index = Int(connection.index)
        while descriptors.count <= index { descriptors.append(Self.noDirectSend) }
        descriptors[index] = descriptor
    }

    /// Stops direct sends to a connection's socket.
    func disallow(_ connection: ConnectionID) { allow(connection, Self.noDirectSend) }

    /// Sends a batch of frames to the connections on a subscriber list. This is the inner loop of fan-out.
    ///
    /// A connection is included only if it uses the encoding `form` and is waiting for this batch. The method records
    /// in `batches` that the connection is no longer waiting.
    ///
    /// - Parameter isAllowed: if false, nothing is sent, as if no connection allowed direct sends.
    /// - Returns: `sent` is the number of connections whose sockets accepted all bytes. `rest` lists the connections
    ///   that still need some or all of the bytes, each with its ``DirectSendOutcome``. The outcome is nil if the
    ///   connection does not allow direct sends.
    func send(
        _ bytes: UnsafeRawBufferPointer, to members: Hub.List, of list: ListID, in form: WireForm.Index,
        isAllowed: Bool, batches: inout SharedBatches
    ) -> (sent: UInt64, rest: [(ConnectionID, DirectSendOutcome?)]) {
        var rest: [(ConnectionID, DirectSendOutcome?)] = []
        var sent: UInt64 = 0
        let (connections, forms) = (members.connections, members.forms)
        func record(_ index: Int, _ outcome: DirectSendOutcome) {
            if case .taken(bytes.count) = outcome { sent += 1 } else { rest.append((connections[index], outcome)) }
        }
        let ring = ring
        for index in connections.indices where forms[index] == form {
            guard batches.endWait(of: connections[index], for: list) else { continue }
            let descriptor = descriptors[Int(connections[index].index)]
            if descriptor == Self.noDirectSend || !isAllowed {
                rest.append((connections[index], nil))
            } else if let ring {
                ring.add(descriptor, tag: index)
                if ring.isFull { ring.send(bytes, outcome: record) }
            } else {
                record(index, sendDirectly(bytes, to: descriptor))
            }
        }
        ring?.send(bytes, outcome: record)
        return (sent, rest)
    }
}
