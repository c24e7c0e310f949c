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
        // The topic's other subscribers may share a batch of unsent messages. Those messages were published before this
        // connection subscribed, so exclude the connection from the batch.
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

    /// Removes a connection from a pending batch of frames for several subscribers. The connection gets those frames
    /// through its own queue instead. Call this method before you write anything else to the connection, so that its
    /// output stays in order.
    @inline(__always)
    func excludeFromBatch(_ connection: ConnectionID) {
        guard let list = batches[awaitedBy: connection], let batch = batches[list] else { return }
        batches[awaitedBy: connection] = nil
        batch.exclude(connection)
        guard let client = client(connection), let bytes = batch.bytes(in: client.form) else { return }
        // The batch copies its buffer when it gets another frame. This connection may then be the only holder of the
        // old buffer, so the bytes count as its own in a critical shortage.
        let isShared = !mustSendEarly(bytes.count)
        client.enqueue(bytes, frames: batch.frameCount, isShared: isShared)
    }

    // MARK: Sending

    /// Registers a connection whose queue must be sent at the end of this iteration of the event loop.
    func needsFlush(_ connection: ClientConnection) {
        flushQueue.append(connection)
        scheduleFlush()
    }

    /// Schedules a flush for the end of this iteration of the event loop, unless one is already scheduled.
    func scheduleFlush() {
        guard flushQueue.requestFlush() else { return }
        eventLoop.assumeIsolated().execute { self.flush() }
    }

    /// Runs `body` and then flushes, unless a flush is already scheduled. This is cheaper than scheduling a task. Do
    /// not call this method while the loop is performing an effect.
    func flush(after body: () -> Void) {
        let mustFlush = flushQueue.requestFlush()
        body()
        if mustFlush { flush() }
    }

    /// Sends everything that was written in this iteration of the event loop.
    private func flush() {
        flushQueue.flushStarted()
        // Compressing a copy for each of many waiting connections would multiply the wait of the last one.
        if !backlogs.isBehind { encoder.resetCompressionBudget() }
        // A write to one connection can have side effects, such as an ack to another connection. Defer them until
        // everything is sent. Otherwise, the ack could land in the middle of a partly sent frame.
        deferringEffects {
            while let list = batches.nextOpened() { sendBatch(of: list) }
            // Flushing can add a connection to `flushQueue` again. Leave such new entries for the next flush.
            for _ in 0..<flushQueue.count { flushQueue.removeFirst().flush() }
            outputBudget = OutputBudget()
            endTurn()
        }
    }

    /// Sends the shared batch of a subscriber list to the connections that are waiting for it. If a connection has no
    /// other queued output, the batch goes directly to its socket.
    func sendBatch(of list: ListID) {
        guard let batch = batches.close(list) else { return }
        send(batch, to: list)
        batches.recycle(consume batch)
    }

    private func send(_ batch: SharedBatch, to list: ListID) {
        guard let members = hub.members(of: list) else { return }
        var rest: [(ConnectionID, DirectSendOutcome?)] = []
        for form in members.formsInUse {
            guard let frames = batch.bytes(in: form) else { continue }
            let receivers = members.connections.count
            let hasTime = OutputBudget.allowsBroadcast(
                of: frames.uncompressedSize, frames: batch.frameCount, to: receivers)
            let isAllowed = hasTime && (sendGuard?.allowsBroadcast(of: frames.count * receivers) ?? true)
            frames.buffer.withUnsafeReadableBytes { bytes in
                let result = directSender.send(
                    bytes, to: members, of: list, in: form, isAllowed: isAllowed, batches: &batches)
                counters[.framesSent] += result.sent * UInt64(batch.frameCount)
                counters[.bytesSent] += result.sent * UInt64(frames.uncompressedSize)
                if !result.rest.isEmpty { rest += result.rest }
            }
        }
        for (connection, outcome) in rest {
            guard let client = client(connection), let bytes = batch.bytes(in: client.form) else { continue }
            switch outcome {
            case nil: client.enqueue(bytes, frames: batch.frameCount, isShared: true)
            case .taken(let count): client.queueRest(of: bytes, after: count, frames: batch.frameCount)
            case .broken: client.closeBrokenSocket()
            }
        }
    }
}
