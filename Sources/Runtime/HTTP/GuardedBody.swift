import Broker
import HummingbirdCore
import NIOCore

/// A request's body that ends with a ``Refusal`` if the node cannot afford to parse it. Every route gets its body in
/// this form.
///
/// The check comes after the last byte, because many requests can complete at once, long after they began. Until then,
/// the bytes count towards the memory of their connection.
struct GuardedBody: AsyncSequence, Sendable {
    typealias Element = ByteBuffer

    let body: RequestBody
    let memory: HandlerGuard
    let gate: FrontGate
    let channel: any Channel

    func makeAsyncIterator() -> AsyncIterator {
        AsyncIterator(parts: body.makeAsyncIterator(), memory: memory, gate: gate, channel: channel)
    }

    /// Counts the bytes of the body while a route reads them.
    struct AsyncIterator: AsyncIteratorProtocol {
        var parts: RequestBody.AsyncIterator
        let memory: HandlerGuard
        let gate: FrontGate
        let channel: any Channel
        var byteCount = 0

        mutating func next() async throws -> ByteBuffer? {
            if let part = try await parts.next() {
                byteCount += part.readableBytes
                return part
            }
            // A client can delay its body until the handler's first turn is over. Even a tiny body can be costly.
            guard await gate.waitForTurn(on: channel) else { throw Refusal.draining }
            guard memory.allowsParsing(byteCount, isConnected: channel.isActive) else {
                throw HandlerGuard.inputRefusal
            }
            return nil
        }
    }
}
