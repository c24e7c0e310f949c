import Broker
import Model
import NIOCore

/// Sends a loop's encoded output to the sockets. The loop collects frames and then flushes them, with one system call
/// per connection. The period between two flushes is called a tick.
///
/// The ``Hub`` has a list of subscribers for each topic. Until the flush, the frames for those subscribers wait in one
/// batch that they share (``SharedBatches``).
extension FrontLoop {
    // MARK: Lists

    func join(_ list: ListID, _ connection: ConnectionID) {
        if case .branch = sessions.owner(of: connection) {
            return hub.join(list, connection, encoder.index(of: .branch))
        }
        guard let client = client(connection) else { return }
        hub.join(list, connection, client.form)
        // The list's unsent batch contains messages that were published before this connection subscribed, so the
        // connection must not get that batch.
        batches[list]?.exclude(connection)
    }

    func leave(_ list: ListID, _ connection: ConnectionID) {
        if batches[awaitedBy: connection] == list { excludeFromBatch(connection) }
        batches[list]?.forget(connection)
        hub.leave(list, connection)
    }

    func dropList(_ list: ListID) {
        sendBatch(of: list)
        hub.drop(list)
    }

    /// Takes a connection out of the batch that it shares with other subscribers, and adds the batch's frames to the
    /// connection's own queue. Call this before any other write to the connection, to keep the output in order.
    @inline(__always)
    func excludeFromBatch(_ connection: ConnectionID) {
        guard let list = batches[awaitedBy: connection], let batch = batches[list] else { return }
        batches[awaitedBy: connection] = nil
        batch.exclude(connection)
        guard let client = client(connection), let bytes = batch.bytes(in: client.form) else { return }
        client.enqueue(bytes, frames: batch.frameCount)
    }

    // MARK: Sending

    /// Registers a connection whose queue must be sent at the end of this iteration of the event loop.
    func needsFlush(_ connection: ClientConnection) {
        unflushed.append(connection)
        scheduleFlush()
    }

    /// Schedules a flush for the end of this iteration of the event loop, unless one is already scheduled.
    func scheduleFlush() {
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        eventLoop.assumeIsolated().execute { self.flush() }
    }

    /// Sends everything that was written in this iteration of the event loop.
    private func flush() {
        isFlushScheduled = false
        encoder.resetCompressionBudget()
        // A write to one connection can trigger output to another, such as an ack. Defer such side effects until
        // everything is sent, or their output could land in the middle of a partly sent frame.
        deferringEffects {
            for list in batches.removeOpened() { sendBatch(of: list) }
            var waiting: [ClientConnection] = []
            swap(&waiting, &unflushed)
            for connection in waiting { connection.flush() }
            endTurn()
        }
    }

    /// Sends the shared batch of a subscriber list to the connections that are waiting for it. If a connection has no
    /// other queued output, the batch goes directly to its socket.
    func sendBatch(of list: ListID) {
        guard let batch = batches.close(list), let members = hub.members(of: list) else { return }
        var rest: [(ConnectionID, DirectSendOutcome?)] = []
        for form in members.formsInUse {
            batch.bytes(in: form)?.withUnsafeReadableBytes {
                rest += sendToAll(members, of: list, in: form, $0, frames: batch.frameCount)
            }
        }
        for (connection, outcome) in rest {
            guard let client = client(connection), let bytes = batch.bytes(in: client.form) else { continue }
            switch outcome {
            case nil: client.enqueue(bytes, frames: batch.frameCount)
            case .taken(let count): client.queueRest(of: bytes, after: count, frames: batch.frameCount)
            case .broken: client.closeBrokenSocket()
            }
        }
    }

    /// The inner loop of fan-out: sends the bytes to each waiting connection that uses this encoding (`form`). With
    /// io_uring, one system call serves many connections.
    ///
    /// - Returns: the connections that still need some or all of the bytes, each with the result of its send. The
    ///   result is nil if no send was tried, because direct sends are disabled for the connection.
    private func sendToAll(
        _ members: Hub.List, of list: ListID, in form: WireForm.Index, _ bytes: UnsafeRawBufferPointer, frames: Int
    ) -> [(ConnectionID, DirectSendOutcome?)] {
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
                        guard let sendRing else {
                            record(index, sendDirectly(bytes, to: descriptor))
                            continue
                        }
                        sendRing.add(descriptor, tag: index)
                        if sendRing.isFull { sendRing.send(bytes, outcome: record) }
                    }
                    sendRing?.send(bytes, outcome: record)
                }
            }
        }
        counters[.framesSent] += sent * UInt64(frames)
        counters[.bytesSent] += sent * UInt64(bytes.count)
        return rest
    }

    // MARK: Descriptors

    /// The value in ``descriptors`` for a connection whose socket must not be written to directly, because the
    /// connection has queued frames, is closing, or uses TLS.
    static var noDirectSend: CInt { -1 }

    /// Allows fan-out to write directly to a connection's socket. The connection must have no other pending output.
    func allowDirectSend(_ connection: ConnectionID, _ descriptor: CInt) {
        let index = Int(connection.index)
        while descriptors.count <= index { descriptors.append(Self.noDirectSend) }
        descriptors[index] = descriptor
    }

    /// Stops direct sends to a connection's socket.
    func stopDirectSend(_ connection: ConnectionID) {
        let index = Int(connection.index)
        while descriptors.count <= index { descriptors.append(Self.noDirectSend) }
        descriptors[index] = Self.noDirectSend
    }
}
