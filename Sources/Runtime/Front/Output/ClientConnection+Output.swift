import Broker
import NIOCore

/// Output of a connection (see ``Outbound``). Everything is sent in the order in which it was written, including
/// acknowledgements and pongs.
extension ClientConnection {
    /// Unsent bytes, in this connection's queue and in the channel.
    var queuedBytes: Int { outbound.queuedBytes + (transport?.bufferedBytes ?? 0) }

    /// Writes frames to this connection's own queue, instead of to a shared batch. Set `isShared` if the caller also
    /// passes the same buffer to other connections.
    func write(_ bytes: WireBytes, frames: Int = 1, isShared: Bool = false) {
        guard stage == .open, let connection else { return }
        loop.excludeFromBatch(connection)
        enqueue(bytes, frames: frames, isShared: isShared)
    }

    /// Queues bytes that contain `frames` frames. Set `isShared` if other connections get the same buffer.
    func enqueue(_ bytes: WireBytes, frames: Int = 1, isShared: Bool = false) {
        guard stage == .open, let connection, transport != nil else { return }
        if isShared, OutputBudget.isLarge(bytes.uncompressedSize, frames: frames) { startBacklogIfLoopIsBusy() }
        if let backlog, !backlog.isWriting { return addToBacklog(.bytes(bytes, frames: frames, isShared: isShared)) }
        count(bytes.uncompressedSize, frames)
        if outbound.queue.isEmpty { loop.directSender.disallow(connection) }
        outbound.queue.append(bytes.buffer)
        outbound.queuedBytes += bytes.count
        if !isShared { outbound.unsharedBytes += bytes.count }
        sendOrScheduleQueue()
    }

    /// Whether a frame with `count` bytes of payload can join the last queued buffer, or a spare buffer if the queue is
    /// empty. The frame then needs no allocation.
    func canExtendLastBuffer(by count: Int) -> Bool {
        guard stage == .open, let connection, backlog == nil, !isCongested, outbound.hasRoomInLastBuffer(for: count),
            !outbound.queue.isEmpty || transport != nil
        else { return false }
        // Older frames for this connection may still be waiting in a batch that it shares with other subscribers. In
        // that case, do not extend the buffer, or the new frame would be sent before the older ones.
        return loop.batches[awaitedBy: connection] == nil
    }

    /// Lets `write` append one uncompressed frame to the last queued buffer. Check ``canExtendLastBuffer(by:)`` first.
    ///
    /// - Returns: the size of the frame in bytes.
    func extendLastBuffer(_ write: (inout ByteBuffer) -> Void) -> Int {
        if outbound.queue.isEmpty {
            if let connection { loop.directSender.disallow(connection) }
            outbound.queue = loop.spareQueues.borrow()
        }
        let size = outbound.extendLastBuffer(write)
        count(size, 1)
        sendOrScheduleQueue()
        return size
    }

    /// Writes one frame that consists of several buffers. `sharedBytes` says how many of the frame's bytes are shared
    /// with other connections.
    func write(buffers: [WireBytes], sharedBytes: Int = 0) {
        guard stage == .open, let connection else { return }
        loop.excludeFromBatch(connection)
        enqueue(buffers: buffers, sharedBytes: sharedBytes)
    }

    /// Queues all buffers of one frame before sending any of them. Sending can trigger other output, such as a pong,
    /// and that output must not end up in the middle of the frame.
    func enqueue(buffers: [WireBytes], sharedBytes: Int = 0) {
        guard stage == .open, let connection, transport != nil else { return }
        if sharedBytes > 0 { startBacklogIfLoopIsBusy() }
        if let backlog, !backlog.isWriting { return addToBacklog(.buffers(buffers, sharedBytes: sharedBytes)) }
        count(buffers.reduce(0) { $0 + $1.uncompressedSize }, 1)
        if outbound.queue.isEmpty { loop.directSender.disallow(connection) }
        for bytes in buffers {
            outbound.queue.append(bytes.buffer)
            outbound.queuedBytes += bytes.count
            outbound.unsharedBytes += bytes.count
        }
        outbound.unsharedBytes -= sharedBytes
        sendOrScheduleQueue()
    }

    private func sendOrScheduleQueue() {
        // While a connection is opening, its output may wait in the queue (`isOutputHeld`). Stop holding the output
        // once it exceeds the threshold. Otherwise the queue could grow without limit.
        if outbound.queuedBytes > Backlog.threshold { releaseOutput() }
        if outbound.isFull || loop.mustSendEarly(outbound.unsharedBytes) { sendQueue() }
        // Request a flush even if the queue is empty now. The loop compresses only a limited amount of data between two
        // flushes. Without a flush, it would reach that limit and then send all messages uncompressed.
        needsFlush()
    }

    /// Queues the rest of a shared buffer after a direct `send` accepted only `count` bytes.
    func queueRest(of bytes: WireBytes, after count: Int, frames: Int) {
        guard stage == .open, let connection, transport != nil else { return }
        self.count(bytes.uncompressedSize, frames)
        loop.directSender.disallow(connection)
        var rest = bytes.buffer
        rest.moveReaderIndex(forwardBy: count)
        outbound.queue.append(rest)
        outbound.queuedBytes += rest.readableBytes
        writeToChannel()
    }

    /// Handles a broken socket: drops the output, and closes the socket after the loop has finished its current work.
    func closeBrokenSocket() {
        guard let connection else { return }
        loop.directSender.disallow(connection)
        _ = outbound.drain()
        guard stage != .closed else { return }
        // Keep the session open while it has postponed requests. A client may send requests and close its socket
        // without waiting, and those requests must still run.
        if !hasPostponedWork { stage = .closing }
        loop.eventLoop.assumeIsolated().execute { self.closeNow() }
    }

    func needsFlush() {
        guard !outbound.isFlushPending else { return }
        outbound.isFlushPending = true
        loop.needsFlush(self)
    }

    /// Sends the output that was written in this iteration of the event loop.
    func flush() {
        outbound.isFlushPending = false
        sendQueue()
    }

    /// Writes the queued output directly to the socket. Whatever does not fit is handed to the NIO channel, which sends
    /// it later.
    func sendQueue() {
        guard !isOutputHeld, !outbound.isWritingToChannel else { return }
        guard outbound.isDirect, let descriptor = outbound.descriptor else { return writeToChannel() }
        while !outbound.queue.isEmpty {
            let gathered = outbound.queue.prefix(gatherLimit)
            let size = gathered.reduce(0) { $0 + $1.readableBytes }
            switch sendDirectly(gathered, to: descriptor) {
            case .taken(let count):
                if count == outbound.queuedBytes, count == outbound.unsharedBytes {
                    loop.spareQueues.recycle(outbound.drain())
                } else {
                    outbound.drop(count)
                }
                if loop.resetIfShortOfMemory(descriptor, afterSending: count, to: self) { return closeBrokenSocket() }
                if count < size { return writeToChannel() }
            case .broken: return closeBrokenSocket()
            }
        }
        outbound.unsharedBytes = 0
        allowDirectSend()
    }

    /// Writes the queued output through the NIO channel, which is created if necessary. Short frames are combined,
    /// because each write in NIO has a high fixed cost.
    private func writeToChannel() {
        if case .bare(let socket) = transport { socket.moveToChannel(with: [self]) }
        guard case .channel(let context) = transport else { return }
        let byteCount = outbound.queuedBytes
        // The output counts as shared with other connections if only a few of its bytes belong to this connection
        // alone. With TLS it is never shared, because encryption makes a copy.
        let isShared = outbound.descriptor != nil && outbound.unsharedBytes < Outbound.shortWrite
        outbound.unsharedBytes = 0
        var rest = outbound.drain()[...]
        var steps: EncryptionSteps = loop.bufferGuard?.isCritical == true ? .small : .large
        var copiedBytes = 0
        outbound.isWritingToChannel = true
        while let bytes = Outbound.removeWrite(from: &rest, copiedBytes: &copiedBytes) {
            guard outbound.descriptor != nil else {
                steps.write(bytes, to: context, promise: nil)
                continue
            }
            guard rest.isEmpty else {
                context.write(wrapOutboundOut(bytes), promise: nil)
                continue
            }
            let written = context.eventLoop.makePromise(of: Void.self)
            outbound.unfinishedWrites += 1
            written.futureResult.assumeIsolated().whenComplete { result in
                self.outbound.unfinishedWrites -= 1
                // A write fails only if the channel closes.
                if case .success = result, self.outbound.unfinishedWrites == 0 { self.channelHasFinished() }
            }
            context.write(wrapOutboundOut(bytes), promise: written)
        }
        outbound.isWritingToChannel = false
        context.flush()
        loop.checkMemory(afterWriting: byteCount, isShared: isShared && copiedBytes < Outbound.shortWrite, to: self)
    }

    /// Allows direct sends to the socket again, if no other output is pending.
    private func allowDirectSend() {
        guard let connection, let descriptor = outbound.descriptor, stage == .open, outbound.isDirect,
            outbound.queue.isEmpty, backlog == nil, transport != nil
        else { return }
        loop.directSender.allow(connection, descriptor)
    }

    private func channelHasFinished() {
        if stage == .ending {
            closeNow()
        } else {
            allowDirectSend()
        }
    }

    private func count(_ bytes: Int, _ frames: Int) {
        loop.counters[.framesSent] += UInt64(frames)
        loop.counters[.bytesSent] += UInt64(bytes)
        loop.outputBudget.countWritten(bytes, frames: frames)
    }
}
