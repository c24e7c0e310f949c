import NIOCore

/// The output queue of one connection.
///
/// Frames are written directly to the socket at the end of each iteration of the event loop. One system call sends
/// several frames. Bytes that the socket does not accept go through the NIO channel. Until the channel has written
/// them, all later frames go through the channel too, to keep their order. With TLS, everything goes through the
/// channel.
package struct Outbound {
    /// If the queue has more bytes than this, it is sent at once, without waiting for the next flush.
    static let queueLimit = 65_536
    /// If the queue holds more buffers than this, they are sent at once, without waiting for the next flush. Even a
    /// small buffer costs memory, so the number of buffers needs a limit.
    static let pieceLimit = 256

    /// Frames smaller than this many bytes are combined into one write when they go through the NIO channel.
    static let shortWrite = 4_096

    /// The socket for direct writes; nil for TLS.
    let descriptor: CInt?
    /// The frames written since the last flush.
    var queue: [ByteBuffer] = []
    var queuedBytes = 0
    /// How many of the bytes written since the last flush are meant only for this connection.
    var unsharedBytes = 0
    /// The number of writes that the NIO channel has not finished. Direct writes to the socket must wait until it is 0.
    /// Connections that never write directly (`descriptor` is nil) do not count their writes.
    var unfinishedWrites = 0
    var isFlushPending = false
    /// True while the queue's buffers are being passed to the NIO channel. During that time, the connection can become
    /// congested and produce new output. The new output must wait for the next flush, or it could land between two
    /// buffers of the same frame.
    var isWritingToChannel = false

    /// Whether the queue must be sent now, without waiting for the next flush.
    var isFull: Bool { queuedBytes > Self.queueLimit || queue.count > Self.pieceLimit }

    /// Whether output is too large to wait for the next flush, given the node's memory. Short output always may wait,
    /// and does not cause a check of the memory.
    @inline(__always)
    package static func mustSendEarly(byteCount: Int, isCritical: () -> Bool) -> Bool {
        byteCount >= shortWrite && isCritical()
    }

    /// The approximate memory of an unfinished write besides its content, in bytes. Each has a buffer and an entry in
    /// the channel's queue, even if it is a pong of two bytes.
    static let overheadPerWrite = 256

    /// The memory of the unfinished writes besides their content, in bytes. With TLS, ``EncryptedOutput`` counts it.
    var writeOverhead: Int { unfinishedWrites * Self.overheadPerWrite }

    /// Whether frames go directly to the socket at present.
    var isDirect: Bool { descriptor != nil && unfinishedWrites == 0 }

    /// Whether `count` bytes can be appended to the last buffer. The buffer must stay smaller than ``shortWrite``, and
    /// the queue must hold no bytes that are shared with other connections.
    ///
    /// An empty queue gets its buffer from ``SpareQueues``, but only for direct writes. Such a buffer can be much
    /// larger than its content, so these buffers must not pile up in a channel.
    func hasRoomInLastBuffer(for count: Int) -> Bool {
        guard !queue.isEmpty else { return isDirect && count < Self.shortWrite }
        return unsharedBytes == queuedBytes && queue[queue.count - 1].readableBytes + count < Self.shortWrite
    }

    /// Lets `write` append to the last buffer. Returns the number of new bytes.
    mutating func extendLastBuffer(_ write: (inout ByteBuffer) -> Void) -> Int {
        let last = queue.count - 1
        let before = queue[last].readableBytes
        write(&queue[last])
        let count = queue[last].readableBytes - before
        queuedBytes += count
        unsharedBytes += count
        return count
    }

    /// Removes bytes that the socket has accepted.
    mutating func drop(_ count: Int) {
        queuedBytes -= count
        var (count, whole) = (count, 0)
        while whole < queue.count, queue[whole].readableBytes <= count {
            count -= queue[whole].readableBytes
            whole += 1
        }
        // Release the memory of an empty queue, so that idle connections hold no buffer.
        if whole == queue.count { queue = [] } else { queue.removeFirst(whole) }
        if count > 0 { queue[0].moveReaderIndex(forwardBy: count) }
    }

    /// Removes and returns the bytes for one write to the channel. Short buffers are combined into a copy, which no
    /// other connection shares. The size of that copy is added to `copiedBytes`.
    package static func removeWrite(from buffers: inout ArraySlice<ByteBuffer>, copiedBytes: inout Int) -> ByteBuffer? {
        guard var bytes = buffers.popFirst() else { return nil }
        let countBefore = buffers.count
        while bytes.readableBytes < shortWrite, let next = buffers.first, next.readableBytes < shortWrite {
            bytes.writeImmutableBuffer(next)
            _ = buffers.popFirst()
        }
        if buffers.count < countBefore { copiedBytes += bytes.readableBytes }
        return bytes
    }

    mutating func drain() -> [ByteBuffer] {
        defer { queue = [] }
        queuedBytes = 0
        return queue
    }
}
