import NIOCore
import Runtime
import Testing

@Suite("The output queue of a connection")
struct OutboundTests {
    @Test("sends 4 KiB early in a critical shortage, and checks no memory for less", arguments: [false, true])
    func sendsEarly(isCritical: Bool) {
        var checks = 0
        var results: [Bool] = []
        for byteCount in [4_095, 4_096] {
            let result = Outbound.mustSendEarly(byteCount: byteCount) {
                checks += 1
                return isCritical
            }
            results.append(result)
        }
        let expected: [Bool] = [false, isCritical]
        #expect(results == expected)
        #expect(checks == 1)
    }

    @Test("counts the short frames that it combines as copies")
    func countsCopies() {
        let sizes: [Int] = [3_000, 3_000, 10, 5_000, 20]
        let frames: [ByteBuffer] = sizes.map { ByteBuffer(repeating: 0, count: $0) }
        var rest = frames[...]
        var copiedBytes = 0
        var writes: [Int] = []
        while let bytes = Outbound.removeWrite(from: &rest, copiedBytes: &copiedBytes) {
            writes.append(bytes.readableBytes)
        }
        #expect(writes == [6_000, 10, 5_000, 20])
        #expect(copiedBytes == 6_000)
    }
}
