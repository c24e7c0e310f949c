import Broker
import Model
import NIOCore

/// Output of a loop: sends the bytes that ``WireForm`` describes. The frames of one tick are sent together at its end,
/// with one system call per connection.
///
/// While a tick writes to one list only, its frames are in a ``SharedBatch``. Once it writes to a second list, each
/// receiver gets a queue of its own until the tick ends.
extension FrontLoop {
    /// Writes a message to the members of a list that share whole frames.
    func writeFrames(_ item: Sequenced, to members: Hub.List, of list: ListID) {
        if let open = batch, open.list != list {
            distribute(open)
            isTickMixed = true
        }
        if isTickMixed { return writeSeparately(item, to: members) }
        if batch == nil {
            batchCount += 1
            batch = SharedBatch(list: list, number: batchCount)
            scheduleFlush()
        }
        for form in members.formsInUse {
            guard let frame = frame(of: item, in: form) else { continue }
            batch?.append(frame, in: form)
            for connection in batch?.excluded ?? [] {
                if let client = client(connection), client.form == form { client.enqueue(frame) }
            }
        }
        batch?.countFrame()
        if let open = batch, open.byteCount > SharedBatch.byteLimit { sendBatch() }
    }

    private func writeSeparately(_ item: Sequenced, to members: Hub.List) {
        for form in members.formsInUse {
            guard let frame = frame(of: item, in: form) else { continue }
            for (index, connection) in members.connections.enumerated() where members.forms[index] == form {
                client(connection)?.enqueue(frame)
            }
        }
    }

    // MARK: Lists

    func join(_ list: ListID, _ connection: ConnectionID) {
        if case .branch = owner(connection) { return hub.join(list, connection, index(of: .branch)) }
        guard let client = client(connection) else { return }
        hub.join(list, connection, client.form)
        guard let open = batch, open.list == list else { return }
        // The frames in the batch were written before this connection joined, so it must not get them.
        client.exclude(from: open.number)
        batch?.exclude(connection)
    }

    func leave(_ list: ListID, _ connection: ConnectionID) {
        if batch?.list == list {
            excludeFromBatch(connection)
            batch?.forget(connection)
        }
        hub.leave(list, connection)
    }

    func dropList(_ list: ListID) {
        if batch?.list == list { sendBatch() }
        hub.drop(list)
    }

    /// Moves the open batch's frames into the connection's own queue, because something else is about to be written to
    /// it.
    func excludeFromBatch(_ connection: ConnectionID) {
        guard let open = batch, let members = hub.members(of: open.list), members.contains(connection),
            let client = client(connection), client.excludedFrom != open.number
        else { return }
        batch?.exclude(connection)
        client.exclude(from: open.number)
        if let bytes = open.bytes(in: client.form) { client.enqueue(bytes, frames: open.frameCount) }
    }

    /// Ends a batch by copying its frames to the receivers' own queues.
    private func distribute(_ open: SharedBatch) {
        batch = nil
        guard let members = hub.members(of: open.list) else { return }
        for (index, connection) in members.connections.enumerated() {
            guard let client = client(connection), client.excludedFrom != open.number,
                let bytes = open.bytes(in: members.forms[index])
            else { continue }
            client.enqueue(bytes, frames: open.frameCount)
        }
    }

    // MARK: Sending

    /// Registers a connection whose queue must be sent at the end of the tick.
    func needsFlush(_ connection: ClientConnection) {
        unflushed.append(connection)
        scheduleFlush()
    }

    private func scheduleFlush() {
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        eventLoop.assumeIsolated().execute { self.flush() }
    }

    /// Sends everything that was written in this tick.
    private func flush() {
        isFlushScheduled = false
        sendBatch()
        isTickMixed = false
        var waiting: [ClientConnection] = []
        swap(&waiting, &unflushed)
        for connection in waiting { connection.flush() }
        endTurn()
    }

    /// Sends the open batch to everybody on its list. Receivers with nothing else waiting get it directly through their
    /// sockets.
    private func sendBatch() {
        guard let open = batch else { return }
        batch = nil
        guard let members = hub.members(of: open.list) else { return }
        for form in members.formsInUse {
            guard let bytes = open.bytes(in: form) else { continue }
            let rest = bytes.withUnsafeReadableBytes { sendToAll(members, in: form, $0, frames: open.frameCount) }
            for (connection, outcome) in rest {
                guard let client = client(connection), client.excludedFrom != open.number else { continue }
                switch outcome {
                case nil: client.enqueue(bytes, frames: open.frameCount)
                case .taken(let count): client.queueRest(of: bytes, after: count, frames: open.frameCount)
                case .broken: client.closeBrokenSocket()
                }
            }
        }
    }

    /// The inner loop of fan-out: sends the bytes to each member with this form, many with one system call if io_uring
    /// is in use.
    ///
    /// - Returns: the members that did not accept everything. The outcome is nil if the connection does not allow
    ///   direct sends now.
    private func sendToAll(
        _ members: Hub.List, in form: WireForm.Index, _ bytes: UnsafeRawBufferPointer, frames: Int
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
        counters.framesSent += sent * UInt64(frames)
        counters.bytesSent += sent * UInt64(bytes.count)
        return rest
    }

    // MARK: Descriptors

    /// The entry in ``descriptors`` of a connection that does not allow direct sends: it uses TLS, has its own frames
    /// waiting, or is closing.
    static var noDirectSend: CInt { -1 }

    /// Allows fan-out to write directly to a connection's socket. The connection must have nothing else waiting.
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
