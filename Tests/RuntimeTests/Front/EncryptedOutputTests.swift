import NIOCore
import Runtime
import Testing

@Suite("The encrypted output of a connection")
struct EncryptedOutputTests {
    /// An encrypted pong without data.
    private let pong = ByteBuffer(repeating: 0, count: 24)

    @Test("counts the overhead of each small write that waits")
    func smallWrites() {
        var output = EncryptedOutput()
        for count in 1...1_000 { _ = output.bufferToSend(pong, unsentBytes: count * 24) }
        #expect(output.heldBytes(besides: 1_001 * 24) > 250_000)
        #expect(output.heldBytes(besides: 0) < 1_000)
    }

    @Test("stops counting the writes that a slow client has read")
    func slowClient() {
        var output = EncryptedOutput()
        for _ in 1...1_000 { _ = output.bufferToSend(pong, unsentBytes: 10 * 24) }
        #expect(output.heldBytes(besides: 11 * 24) < 4_000)
    }
}
