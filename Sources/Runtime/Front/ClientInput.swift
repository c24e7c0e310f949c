import DequeModule
import NIOCore

/// The state of one client's input: the postponed bytes and requests, and the reasons why the input is paused.
///
/// This type decides when a ``DuplexConnection`` may read, decode, and take a turn in the ``InputScheduler``. It
/// performs no I/O. Postponed requests are processed first, then postponed bytes, and then new input.
package struct ClientInput<Request> {
    /// The reasons to pause a client's input. Each one starts and ends independently of the others.
    package struct Pauses: OptionSet, Sendable {
        package let rawValue: UInt8

        package init(rawValue: UInt8) { self.rawValue = rawValue }

        /// The broker has asked to stop reading from the client. Bytes that were already read are still decoded.
        package static var broker: Self { Self(rawValue: 1) }
        /// The protocol adapter has asked to stop reading from the client.
        package static var dialect: Self { Self(rawValue: 2) }
        /// The client sends replies to other clients faster than the node's control plane can forward them. See
        /// ``QueuedReplies``.
        package static var controlPlane: Self { Self(rawValue: 4) }
        /// The client does not read its replies.
        package static var unreadReplies: Self { Self(rawValue: 8) }
        /// A short pause in processing the client's input. The node keeps reading from the socket. The causes are:
        ///
        /// - The client's next request waits for row deletions in its table, or for other nodes.
        /// - The client has sent many messages that give the broker no work, such as pings (``NoOpMessages``).
        /// - The client's next request may change a topic, and some event loop has a long backlog of topic changes.
        /// - The client publishes a lot, and the node has a write backlog.
        package static var rest: Self { Self(rawValue: 16) }
    }

    /// The part of a connection's state that ``ClientInput`` needs.
    package struct Connection: Sendable {
        let stage: ConnectionStage
        let hasSocket: Bool

        package init(_ stage: ConnectionStage, hasSocket: Bool) {
            self.stage = stage
            self.hasSocket = hasSocket
        }
    }

    /// The work of one turn.
    package enum Step: Equatable {
        /// Call ``removeNextRequests(isBatched:)``, and submit the requests that it returns.
        case submitRequests
        /// Decode some or all of these bytes. Then pass the number of decoded bytes to ``markDecoded(_:)``.
        case decode(ByteBuffer)
    }

    /// The maximum number of postponed requests that are submitted in one turn.
    package static var requestsPerTurn: Int { 256 }
    /// The approximate memory overhead of one postponed request, in bytes.
    private static var requestBytes: Int { MemoryLayout<Request>.stride + 120 }

    /// Received bytes that are not decoded yet; nil if there are none. The buffer normally holds at most two socket
    /// reads. After the client has closed the socket, it can hold everything that the kernel had buffered.
    private var bytes: ByteBuffer?
    /// Requests that are postponed so that the event loop can serve other clients first. This happens after an
    /// expensive request, such as a change to topics with many subscriptions. It also happens when published messages
    /// still await delivery.
    ///
    /// The queue stays short, because no more input is decoded until it is empty.
    private var requests = Deque<Request>()
    /// If the client's input ends while some of its requests are postponed, this property holds the action that closes
    /// the connection. The action runs after those requests.
    private var close: (() -> Void)?
    /// The size in bytes of the client messages that contained the postponed requests.
    private var contentBytes = 0
    /// Bytes of replies written while the connection was congested.
    private var unreadReplyBytes = 0
    private var pauses: Pauses = []
    /// Whether the connection is still decoding the data that it has just read from the socket. That data is not stored
    /// in `bytes`, so input can be pending even if `bytes` is empty.
    private var isInRead = false
    /// Whether the connection is in the queue of the ``InputScheduler``, or is taking its turn.
    private var isScheduled = false

    package init() {}

    /// The approximate memory used by the postponed input and requests, in bytes.
    package var heldBytes: Int { (bytes?.capacity ?? 0) + postponedRequestBytes }

    /// The approximate memory used by the postponed requests, in bytes.
    var postponedRequestBytes: Int { requests.count * Self.requestBytes + contentBytes }

    // MARK: Pauses

    package func isPaused(for reason: Pauses) -> Bool { pauses.contains(reason) }

    package mutating func pause(for reason: Pauses) { pauses.insert(reason) }

    package mutating func endPause(for reason: Pauses) { pauses.remove(reason) }

    /// Adds `count` to the number of reply bytes that are waiting for a congested client. If the total exceeds `limit`,
    /// pauses the input from that client.
    package mutating func countUnreadReplies(_ count: Int, limit: Int) {
        unreadReplyBytes += count
        if unreadReplyBytes > limit { pause(for: .unreadReplies) }
    }

    package mutating func markRepliesRead() {
        unreadReplyBytes = 0
        endPause(for: .unreadReplies)
    }

    /// Whether the node may read from the socket. A `.rest` pause stops only the decoding. Every other pause stops the
    /// reading.
    package var mayRead: Bool { pauses.subtracting(.rest).isEmpty }

    package func mayDecode(on connection: Connection) -> Bool {
        guard connection.stage != .closed, !hasPostponedRequests, !isPaused(for: .rest) else { return false }
        // A closing connection must keep decoding to find the client's close frame. So skip the checks below.
        guard connection.stage == .open else { return true }
        // Some pauses last until the client reads or acknowledges something. If the socket has closed, that will never
        // happen, so ignore those pauses.
        return pauses.isDisjoint(
            with: connection.hasSocket ? [.controlPlane, .dialect, .unreadReplies] : .controlPlane)
    }

    // MARK: Bytes

    package var hasPostponedBytes: Bool { bytes != nil }

    package mutating func readStarted() { isInRead = true }

    package mutating func readEnded() { isInRead = false }

    /// Appends received bytes to the postponed ones, to be decoded in a later turn.
    package mutating func postpone(bytes received: UnsafeRawBufferPointer) {
        guard !received.isEmpty else { return }
        if bytes == nil { bytes = ByteBuffer(bytes: received) } else { bytes?.writeBytes(received) }
    }

    /// Drops the first `count` postponed bytes. Does nothing if they were discarded in the meantime.
    package mutating func markDecoded(_ count: Int) {
        bytes?.moveReaderIndex(forwardBy: count)
        if bytes?.readableBytes == 0 { bytes = nil }
    }

    // MARK: Requests

    /// Whether any requests are postponed. A postponed close counts as a request.
    package var hasPostponedRequests: Bool { !requests.isEmpty || close != nil }

    /// Like ``hasPostponedRequests``, but ignores a postponed close.
    package var hasQueuedRequests: Bool { !requests.isEmpty }

    /// Whether the connection will close after its postponed requests.
    var hasPostponedClose: Bool { close != nil }

    func allRequestsSatisfy(_ predicate: (Request) -> Bool) -> Bool { requests.allSatisfy(predicate) }

    /// Queues requests behind the postponed ones.
    package mutating func postpone(requests later: [Request]) { requests += later }

    /// Stores the action that closes the connection, so that it can run after the postponed requests.
    package mutating func postpone(close action: @escaping () -> Void) { close = action }

    package mutating func updateRequests(_ update: (inout Request) -> Void) {
        for index in requests.indices { update(&requests[index]) }
    }

    /// Puts unexecuted requests back at the front of the queue.
    package mutating func requeue(_ earlier: some Collection<Request>) { requests.prepend(contentsOf: earlier) }

    /// Records how many bytes of client input the postponed requests came from. Does nothing if no requests are
    /// postponed.
    package mutating func setContentBytes(_ count: Int) {
        if hasPostponedRequests { contentBytes = count }
    }

    /// Removes and returns the next batch of requests. Call ``requestsSubmitted()`` after submitting them.
    ///
    /// - Parameter isBatched: whether a request may be in a batch with others.
    package mutating func removeNextRequests(isBatched: (Request) -> Bool = { _ in true }) -> [Request] {
        let count = requests.prefix(Self.requestsPerTurn).prefix(while: isBatched).count
        let next = Array(requests.prefix(max(1, count)))
        requests.removeFirst(next.count)
        return next
    }

    /// Cleans up after a batch of requests. If the queue is now empty, frees its memory.
    ///
    /// - Returns: the postponed action that closes the connection, which the caller must run. The result is nil if
    ///   requests remain or there is no such action.
    package mutating func requestsSubmitted() -> (() -> Void)? {
        guard requests.isEmpty else { return nil }
        (requests, contentBytes) = ([], 0)
        return close.take()
    }

    package mutating func removeAllRequests() -> [Request] {
        contentBytes = 0
        return Array(exchange(&requests, with: []))
    }

    // MARK: Turns

    /// Whether there is input left to process. If so, the session must stay open even if the socket closes.
    package func hasWork(on connection: Connection) -> Bool {
        hasPostponedBytes || hasPostponedRequests || (isInRead && connection.stage == .open)
    }

    /// Checks whether the ``InputScheduler`` needs to run this connection, to continue postponed work or to end the
    /// session. If so, marks the connection as scheduled.
    ///
    /// - Returns: the number of bytes waiting to be processed; nil if the caller must not add the connection to the
    ///   scheduler's queue.
    package mutating func requestTurn(on connection: Connection) -> Int? {
        guard !isScheduled, connection.stage != .closed else { return nil }
        if hasPostponedRequests {
            guard !isPaused(for: .rest) else { return nil }
        } else {
            guard hasPostponedBytes ? mayDecode(on: connection) : !connection.hasSocket else { return nil }
        }
        isScheduled = true
        return (bytes?.readableBytes ?? 0) + contentBytes
    }

    /// Returns the next thing to do with the client's input; nil if nothing can be done now.
    package mutating func nextStep(on connection: Connection) -> Step? {
        if !connection.hasSocket, connection.stage != .open { bytes = nil }
        if hasPostponedRequests { return .submitRequests }
        return mayDecode(on: connection) ? bytes.map(Step.decode) : nil
    }

    package mutating func endTurn() { isScheduled = false }

    /// Drops the postponed bytes and requests.
    package mutating func discardWork() { (bytes, requests, close, contentBytes) = (nil, [], nil, 0) }
}
