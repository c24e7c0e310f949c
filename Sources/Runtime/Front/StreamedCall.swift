import Broker
import Model
import Synchronization

/// Lets an HTTP endpoint run a broker command that has several replies. The first reply arrives automatically. Call
/// ``more()`` for each further reply.
package final class StreamedCall: Sendable {
    /// The replies. The stream holds at most one unread reply at a time.
    private let replies: AsyncStream<Reply>
    private let continuation: AsyncStream<Reply>.Continuation
    private let port: FrontPort
    private let connection = Mutex<ConnectionID?>(nil)

    /// Starts to run `command` on the event loop of `port`.
    ///
    /// - Parameter address: the client's address; nil for internal calls.
    package init(
        _ command: Command, as principal: Principal, from address: NetworkAddress? = nil, on port: FrontPort
    ) {
        self.port = port
        (replies, continuation) = AsyncStream.makeStream(of: Reply.self)
        let isQueued = port.enqueue { [self] in
            // A loop that is stopping has already ended its calls, and would never end this one.
            guard let loop = port.confined, !loop.isStopping else { return continuation.finish() }
            let opened = loop.stream(
                command, as: principal, from: address, each: { [continuation] reply in continuation.yield(reply) },
                ended: { [continuation] in continuation.finish() })
            connection.withLock { $0 = opened }
        }
        if !isQueued { continuation.finish() }
    }

    /// Waits for the next reply; nil at the end.
    package func next() async -> Reply? {
        var iterator = replies.makeAsyncIterator()
        return await iterator.next()
    }

    /// Requests the next reply. Call it after processing the previous one.
    func more() {
        port.run { [self] loop in
            if let connection = connection.withLock({ $0 }) { loop.requestNextReply(connection) }
        }
    }

    /// Cancels the command. No more replies are delivered.
    func close() {
        port.run { [self] loop in
            if let connection = connection.withLock({ $0 }) { loop.closed(connection) }
            continuation.finish()
        }
    }
}
