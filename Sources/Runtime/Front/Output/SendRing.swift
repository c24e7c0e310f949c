import CUring
import Glibc

/// Sends the same bytes to many sockets with one system call, through io_uring(7).
///
/// No send waits for its socket. The kernel performs all sends, in order, before the system call returns. Where system
/// calls are expensive, the ring needs less CPU than one `send(2)` per socket (see ``isFaster``). For a single socket,
/// this class uses a normal `send(2)`.
///
/// Only the thread that created the ring may use it.
package final class SendRing {
    /// The maximum number of sockets that the ring sends to with one system call.
    package static let capacity = 256

    private let ring = UnsafeMutablePointer<io_uring>.allocate(capacity: 1)
    private let completions = UnsafeMutablePointer<UnsafeMutablePointer<io_uring_cqe>?>.allocate(capacity: capacity)
    /// The sockets for the next ``send(_:outcome:)``, each with the tag that the caller gave it. When io_uring has
    /// reported the outcome for a socket, its descriptor is set to -1.
    private let queued = UnsafeMutablePointer<(descriptor: CInt, tag: Int)>.allocate(capacity: capacity)
    private var queuedCount = 0
    /// Whether io_uring is no longer in use. If true, each socket is written with a separate `send(2)`.
    private var isClosed = false

    /// Returns nil if the kernel has no io_uring, or does not allow it. Many containers forbid it.
    package init?() {
        ring.initialize(to: io_uring())
        completions.initialize(repeating: nil, count: Self.capacity)
        guard Self.open(ring) else {
            isClosed = true
            return nil
        }
    }

    deinit {
        if !isClosed { io_uring_queue_exit(ring) }
        ring.deallocate()
        completions.deallocate()
        queued.deallocate()
    }

    private static func open(_ ring: UnsafeMutablePointer<io_uring>) -> Bool {
        // These flags reduce overhead. They need Linux 6.1, so try again without them if the kernel rejects them.
        let flags = UInt32(IORING_SETUP_SINGLE_ISSUER) | UInt32(IORING_SETUP_DEFER_TASKRUN)
        guard
            io_uring_queue_init(UInt32(capacity), ring, flags) == 0
                || io_uring_queue_init(UInt32(capacity), ring, 0) == 0
        else { return false }
        let probe = io_uring_get_probe_ring(ring)
        defer { io_uring_free_probe(probe) }
        // Older kernels have io_uring without support for sends.
        guard let probe, io_uring_opcode_supported(probe, CInt(IORING_OP_SEND.rawValue)) != 0 else {
            io_uring_queue_exit(ring)
            return false
        }
        return true
    }

    /// Whether ``send(_:outcome:)`` must be called before another socket can be added.
    package var isFull: Bool { queuedCount == Self.capacity }

    /// Adds a socket for the next ``send(_:outcome:)``.
    ///
    /// - Parameter tag: passed to `outcome`.
    package func add(_ descriptor: CInt, tag: Int) {
        precondition(!isFull, "a full ring must be sent first")
        queued[queuedCount] = (descriptor, tag)
        queuedCount += 1
    }

    /// Sends the bytes to all added sockets, and reports the outcome for each.
    package func send(_ bytes: UnsafeRawBufferPointer, outcome: (_ tag: Int, DirectSendOutcome) -> Void) {
        if queuedCount > 1, !isClosed { sendTogether(bytes, outcome) }
        for socket in UnsafeBufferPointer(start: queued, count: queuedCount) where socket.descriptor >= 0 {
            outcome(socket.tag, sendDirectly(bytes, to: socket.descriptor))
        }
        queuedCount = 0
    }

    /// Sends to all queued sockets with one io_uring call. If the kernel does not process a socket, the socket's
    /// descriptor stays in `queued`, and the caller falls back to `send(2)` for it.
    private func sendTogether(_ bytes: UnsafeRawBufferPointer, _ outcome: (Int, DirectSendOutcome) -> Void) {
        for index in 0..<queuedCount {
            guard let entry = io_uring_get_sqe(ring) else {
                preconditionFailure("the ring has an entry for each queued socket")
            }
            io_uring_prep_send(entry, queued[index].descriptor, bytes.baseAddress, bytes.count, sendFlags)
            io_uring_sqe_set_data64(entry, UInt64(index))
        }
        var left = queuedCount
        while left > 0 {
            let result = io_uring_submit_and_wait(ring, UInt32(left))
            let count = Int(io_uring_peek_batch_cqe(ring, completions, UInt32(Self.capacity)))
            for completion in UnsafeBufferPointer(start: completions, count: count) {
                let index = Int(completion!.pointee.user_data)
                outcome(queued[index].tag, DirectSendOutcome(Int(completion!.pointee.res)))
                queued[index].descriptor = -1
            }
            io_uring_cq_advance(ring, UInt32(count))
            left -= count
            guard result >= 0 || result == -EINTR else { break }
        }
        guard left > 0 else { return }
        // The kernel did not accept the remaining sends, for example for lack of memory. They are still in the io_uring
        // queue, and the next call would submit them. To prevent this, create a new queue.
        io_uring_queue_exit(ring)
        isClosed = !Self.open(ring)
    }
}
