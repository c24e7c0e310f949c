import Broker

/// Sends a shared batch straight to the sockets of its subscribers, without queueing it for each of them. Confined to
/// its loop.
final class DirectSender {
    /// The value in `descriptors` for a connection whose socket must not be written to directly, because the connection
    /// has queued frames, is closing, or uses TLS.
    private static var noDirectSend: CInt { -1 }

    /// The socket of each connection, by connection index.
    private var descriptors: ContiguousArray<CInt> = []
    /// Sends the same bytes to many sockets with one system call; nil if io_uring is unavailable or disabled, or if it
    /// is not faster than separate calls.
    private let ring: SendRing?

    init(ring: SendRing?) {
        self.ring = ring
    }

    /// Whether one system call serves many sockets.
    var hasRing: Bool { ring != nil }

    /// Allows direct sends to a connection's socket. The connection must have no other pending output.
    func allow(_ connection: ConnectionID, _ descriptor: CInt) {
        let index = Int(connection.index)
        while descriptors.count <= index { descriptors.append(Self.noDirectSend) }
        descriptors[index] = descriptor
    }

    /// Stops direct sends to a connection's socket.
    func disallow(_ connection: ConnectionID) { allow(connection, Self.noDirectSend) }

    /// The inner loop of fan-out: sends the bytes to each member that has this wire form and waits for the list's
    /// batch. Also records in `batches` that these members no longer wait.
    ///
    /// - Returns: how many sockets accepted all bytes, and the connections that still need some or all of them. Each of
    ///   these connections comes with the result of its send, or with nil if it does not allow direct sends.
    func send(
        _ bytes: UnsafeRawBufferPointer, to members: Hub.List, of list: ListID, in form: WireForm.Index,
        batches: inout SharedBatches
    ) -> (sent: UInt64, rest: [(ConnectionID, DirectSendOutcome?)]) {
        var rest: [(ConnectionID, DirectSendOutcome?)] = []
        var sent: UInt64 = 0
        members.connections.withUnsafeBufferPointer { connections in
            members.forms.withUnsafeBufferPointer { forms in
                descriptors.withUnsafeBufferPointer { descriptors in
                    func record(_ index: Int, _ outcome: DirectSendOutcome) {
                        if case .taken(bytes.count) = outcome {
                            sent += 1
                        } else {
                            rest.append((connections[index], outcome))
                        }
                    }
                    for index in 0..<connections.count where forms[index] == form {
                        guard batches[awaitedBy: connections[index]] == list else { continue }
                        batches[awaitedBy: connections[index]] = nil
                        let descriptor = descriptors[Int(connections[index].index)]
                        guard descriptor != Self.noDirectSend else {
                            rest.append((connections[index], nil))
                            continue
                        }
                        guard let ring else {
                            record(index, sendDirectly(bytes, to: descriptor))
                            continue
                        }
                        ring.add(descriptor, tag: index)
                        if ring.isFull { ring.send(bytes, outcome: record) }
                    }
                    ring?.send(bytes, outcome: record)
                }
            }
        }
        return (sent, rest)
    }
}
