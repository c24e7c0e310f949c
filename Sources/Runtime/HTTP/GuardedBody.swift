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

    /// A larger body needs a turn of its own for parsing, because reading it may have ended the handler's first turn.
    private static let smallBytes = 512

    let body: RequestBody
    let memory: HandlerGuard
    let handlers: HandlerQueue
    let channel: any Channel

    func makeAsyncIterator() -> AsyncIterator {
        AsyncIterator(parts: body.makeAsyncIterator(), memory: memory, handlers: handlers, channel: channel)
    }

    /// Counts the bytes of the body while a route reads them.
    struct AsyncIterator: AsyncIteratorProtocol {
        var parts: RequestBody.AsyncIterator
        let memory: HandlerGuard
        let handlers: HandlerQueue
        let channel: any Channel
        var byteCount = 0

        mutating func next() async throws -> ByteBuffer? {
            if let part = try await parts.next() {
                byteCount += part.readableBytes
                return part
            }
            if byteCount > GuardedBody.smallBytes {
                await handlers.waitForTurn(of: NetworkAddress(channel.remoteAddress))
            }
            guard memory.allowsParsing(byteCount, isConnected: channel.isActive) else {
                throw Refusal.unavailable("the node is short of memory: try again, or send less data")
            }
            return nil
        }
    }
}
