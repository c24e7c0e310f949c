import NIOCore
import Runtime
import Testing

@Suite("Spare output queues")
struct SpareQueuesTests {
    @Test("are empty when they are borrowed, and do not overwrite bytes that are still in use")
    func reuse() {
        var spares = SpareQueues()
        let sent = ByteBuffer(string: "for Ann")
        spares.recycle([sent])
        var queue = spares.borrow()
        queue[0].writeString("Bob")
        #expect(queue == [ByteBuffer(string: "Bob")])
        #expect(sent == ByteBuffer(string: "for Ann"))
    }

    @Test("are limited in number and size")
    func limits() {
        func buffer(_ capacity: Int) -> ByteBuffer { ByteBufferAllocator().buffer(capacity: capacity) }
        var spares = SpareQueues()
        spares.recycle([buffer(8_192)])
        spares.recycle([buffer(64), buffer(64)])
        for _ in 0...SpareQueues.limit { spares.recycle([buffer(512)]) }
        let capacities = (0...SpareQueues.limit).map { _ in spares.borrow()[0].capacity }
        #expect(capacities == [Int](repeating: 512, count: SpareQueues.limit) + [0])
    }
}
