import NIOCore

/// Allocates read buffers that are released after each read, so that idle connections need almost no memory.
///
/// NIO never releases the first buffer that it allocates for a connection. But if a later read needs a larger buffer,
/// NIO allocates a temporary one. So this allocator makes the first buffer tiny, and every later read gets a temporary
/// buffer.
///
/// Temporary buffers start at 1 KiB, a size that malloc serves from its per-thread cache. The size doubles when a read
/// fills the buffer, up to 64 KiB. The size is halved when a read fills less than a quarter of the buffer.
struct TransientReceiveAllocator: RecvByteBufferAllocator {
    static let kept = 16
    static let least = 1_024
    static let most = 65_536

    private var capacity = Self.kept

    func buffer(allocator: ByteBufferAllocator) -> ByteBuffer { allocator.buffer(capacity: capacity) }

    mutating func record(actualReadBytes: Int) -> Bool {
        if capacity < Self.least {
            capacity = Self.least
        } else if actualReadBytes >= capacity {
            capacity = min(Self.most, capacity * 2)
        } else if actualReadBytes < capacity / 4 {
            capacity = max(Self.least, capacity / 2)
        }
        return true
    }
}
