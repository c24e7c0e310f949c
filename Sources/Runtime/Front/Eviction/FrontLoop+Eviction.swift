import Broker
import Dialects
import Model
import NIOCore
import NIOSSL
import Synchronization
import WebSocket

/// Something that the ``MemoryGuard`` can end to free memory.
enum EvictionTarget: Sendable {
    /// A connection with a session.
    case client(ConnectionID)
    /// A connection that had a NIO channel, but no session, when the ``MemoryGuard`` decided to close it.
    case channel(any Channel)
    /// A connection that had not sent its first request when it was chosen.
    case socket(NIOLoopBound<BareSocket>)
    /// The session of an ``HTTPCall``. Its client may have disconnected already.
    case httpCall(ConnectionID)
}

/// An ``EvictionTarget`` and its estimated memory.
struct EvictionCandidate: Sendable {
    /// Identifies the connection or HTTP call. The id stays the same from one memory estimate to the next.
    let id: ObjectIdentifier
    let target: EvictionTarget
    let memory: ConnectionMemory
}

extension FrontLoop {
    /// The approximate memory of an idle connection, in bytes.
    private static let idleBytes = 4_096
    /// Like `idleBytes`, but with the kernel's memory for the socket.
    private static let connectionBytes = idleBytes + SocketMemory.baseBytes
    /// A loop may have this many HTTP connections in any shortage, so that operators can reach a quiet, full node.
    private static let reservedHTTPConnections = 16
    /// The node accepts connections in any shortage, as long as their sockets take at most this many bytes.
    private static let reservedSocketBytes = 256 * SocketMemory.baseBytes
    /// Input that uses fewer bytes than this is refused only as a last resort, above the ``MemoryEmergency/ceiling``.
    /// Unused buffer space counts too, and decompressing a message counts as 48 KiB.
    private static let smallInputBytes = 4_096
    /// In a critical shortage, a delivery that cannot be sent yet must keep fewer bytes than this.
    private static let smallDeliveryBytes = 1_024
    /// Above the memory limit, a response of this size is built only if its copies fit below the critical level.
    private static let largeResponseBytes = 1 << 20
    /// Building and framing a response briefly takes about this many times its size.
    private static let copiesPerResponse = 3
    /// The memory that all event loops have reserved for the responses that they are encoding, in bytes.
    private static let reservedResponseBytes = Atomic<Int>(0)
    /// The longest time that the event loop spends on closing connections before it serves its other clients again.
    private static let evictionTime = TimeAmount.milliseconds(20)

    /// Estimates the memory of every connection and HTTP call on this event loop. This blocks the loop for the whole
    /// scan, which is acceptable because it happens only when the node is short of memory.
    func evictionCandidates() -> [EvictionCandidate] {
        var candidates: [EvictionCandidate] = []
        for client in sessions.clients {
            guard client.stage != .closed, let connection = client.connection,
                let session = memory(of: connection, branches: client.branchConnections)
            else { continue }
            var bytes = Self.connectionBytes + session.bytes + client.heldBytes
            bytes += client.transport?.descriptor.map(SocketMemory.bytes) ?? 0
            if case .channel(let context) = client.transport { bytes += tlsBytes(of: context.channel) }
            let memory = ConnectionMemory(user: session.user, address: client.address, bytes: bytes)
            candidates.append(
                EvictionCandidate(id: ObjectIdentifier(client), target: .client(connection), memory: memory))
        }
        for socket in poller.clientSockets where socket.reader is Sniffer {
            let bytes = Self.connectionBytes + SocketMemory.bytes(of: socket.descriptor)
            let memory = ConnectionMemory(user: "", address: socket.peer?.subscriber, bytes: bytes)
            let target = EvictionTarget.socket(NIOLoopBound(socket, eventLoop: eventLoop))
            candidates.append(EvictionCandidate(id: ObjectIdentifier(socket), target: target, memory: memory))
        }
        for channel in sessionlessChannels.all {
            let relay = try? channel.pipeline.syncOperations.handler(type: HTTPRelay.self)
            var bytes = Self.connectionBytes + (relay?.byteCount ?? 0) + channel.unsentBytes + tlsBytes(of: channel)
            bytes += channel.descriptor.map(SocketMemory.bytes) ?? 0
            let address = NetworkAddress(channel.remoteAddress)?.subscriber
            let memory = ConnectionMemory(user: "", address: address, bytes: bytes)
            candidates.append(
                EvictionCandidate(id: ObjectIdentifier(channel), target: .channel(channel), memory: memory))
        }
        for (connection, call) in sessions.httpCalls {
            guard let session = self.memory(of: connection, branches: []) else { continue }
            let bytes = Self.idleBytes + session.bytes + call.heldBytes
            let estimate = ConnectionMemory(user: session.user, address: call.address, bytes: bytes)
            candidates.append(
                EvictionCandidate(id: ObjectIdentifier(call), target: .httpCall(connection), memory: estimate))
        }
        return candidates
    }

    private func tlsBytes(of channel: any Channel) -> Int {
        (try? channel.pipeline.syncOperations.handler(type: TLSThrottle.self))?.heldBytes ?? 0
    }

    /// Closes `targets` in order. Pauses after each `evictionTime` (20 ms), so that the loop can serve its other
    /// clients. Calls `done` at the end, unless the loop stops first.
    func evict(_ targets: ArraySlice<EvictionTarget>, then done: @escaping @Sendable () -> Void) {
        guard !isStopping else { return }
        let end = NIODeadline.now() + Self.evictionTime
        var rest = targets
        while let target = rest.popFirst() {
            switch target {
            case .client(let connection): if let client = client(connection) { evict(client) }
            case .channel(let channel): if channel.isActive { evict(channel) }
            case .socket(let socket): evict(socket.value)
            case .httpCall(let connection): evictCall(connection)
            }
            if NIODeadline.now() >= end { break }
        }
        guard rest.isEmpty else { return pause.then { [rest] in self.evict(rest, then: done) } }
        // Free the memory before `done` reports back to the `MemoryGuard`. Otherwise, the guard would close more
        // connections than necessary.
        //
        // Do not serve clients in between. The guard ignores this loop until `done` is called, so it could not stop
        // those clients from filling the memory.
        freeClosedSessions()
        done()
    }

    /// Closes a client's connection if the node is short of memory (see ``BufferGuard``) and much of the client's
    /// output is unsent. The client is not told why, because its socket is full. Call this after writing to the
    /// client's channel. In a critical shortage, any unsent byte is too much, because it keeps its whole buffer alive.
    ///
    /// - Parameter isShared: whether other connections may hold the same bytes, so that closing this one might free
    ///   nothing. Such output is exempt while the guard ``BufferGuard/allowsSharedCopies``.
    func checkMemory(afterWriting byteCount: Int, isShared: Bool, to client: ClientConnection) {
        guard isInEmergency(afterBuffering: byteCount), case .channel(let context) = client.transport else { return }
        if isShared, bufferGuard?.allowsSharedCopies == true { return }
        resetIfOutputWaits(in: context.channel, of: client)
    }

    /// Like ``checkMemory(afterWriting:isShared:to:)``, for an HTTP connection. Backup downloads are exempt.
    func checkMemory(afterResponding byteCount: Int, isBackup: Bool, on channel: any Channel) {
        if isInEmergency(afterBuffering: byteCount), !isBackup { resetIfOutputWaits(in: channel, of: nil) }
    }

    private func resetIfOutputWaits(in channel: any Channel, of client: ClientConnection?) {
        guard channel.unsentBytes >= (bufferGuard?.isCritical == true ? 1 : EvictionOrder.largeBytes) else { return }
        recordEmergencyEnd(of: client, on: channel.descriptor)
        if let descriptor = channel.descriptor { SocketMemory.reset(descriptor) }
        closeAtOnce(channel)
    }

    /// Whether the shortage is critical, so that deliveries must not keep new copies. Cheap while there is no shortage.
    func mustAvoidCopies() -> Bool { bufferGuard?.isCritical == true && !hasMemory(for: 0) }

    /// Whether a connection must send `byteCount` bytes of its own output now, because the shortage is critical.
    @inline(__always)
    func mustSendEarly(_ byteCount: Int) -> Bool {
        Outbound.mustSendEarly(byteCount: byteCount) {
            self.measureIfHeapHasGrown()
            return self.mustAvoidCopies()
        }
    }

    /// Returns the current time if the node is critically short of memory; nil otherwise. See ``HeapMeter``.
    func timeIfCritical() -> MonotonicTime? { hasMemory(for: 0) ? nil : settings.clock().monotonic }

    /// Returns whether the node has the memory to deliver a message or notice to a client. If not, evicts the client.
    ///
    /// A delivery can double the state of the client's protocol, such as the positions of an event stream. A client
    /// with little state is always served, because ``checkMemory(afterDeliveringTo:since:)`` limits its output.
    func admitDelivery(to client: ClientConnection) -> Bool {
        if heapMeter.allowsGrowth() { return true }
        guard client.stage == .open, let connection = client.connection else { return false }
        if client.dialect.deliveryStateBytes < Self.idleBytes { return true }
        evictSoon(connection)
        return false
    }

    /// Checks what the delivery of one message or notice has really allocated. In a critical shortage, the client's own
    /// output must not wait for the end of the fan-out: the socket accepts it now, or the connection is closed.
    ///
    /// - Parameter mark: the result of ``HeapMeter/beginStep()`` before the delivery.
    func checkMemory(afterDeliveringTo client: ClientConnection, since mark: Int) {
        let keptBytes = heapMeter.growth(since: mark)
        guard keptBytes > 0 else { return }
        measureIfHeapHasGrown()
        guard mustAvoidCopies(), client.stage == .open, let connection = client.connection else { return }
        if client.isOutputHeld || client.backlog?.isWriting == false {
            if keptBytes >= Self.smallDeliveryBytes { evictSoon(connection) }
        } else if client.outbound.unsharedBytes >= Outbound.shortWrite {
            client.sendQueue()
        }
    }

    /// Calls `send`, which passes `reply` to a client. In a critical shortage, evicts the client if its protocol keeps
    /// the reply's data for later, for example until a subscription is confirmed. If the results that the protocol has
    /// already kept are too large for a response, evicts the client without calling `send`.
    ///
    /// The ``HeapMeter`` does not see this memory, because other threads allocate pages and presence lists.
    @inline(__always)
    func checkingMemory(
        for reply: Reply, to reference: RequestReference, of client: ClientConnection, _ send: () -> Void
    ) {
        if case .subscribed(_, let cursors, _, _) = reply {
            let size = client.dialect.confirmationSize(listing: cursors, for: reference)
            return reservingMemory(forResponseOf: size, to: client, send)
        }
        var byteCount = reply.resultBytes
        if case .rows(let chunk) = reply {
            // Only a large chunk is worth a scan.
            byteCount = chunk.waitingBytes < Self.largeResponseBytes / 6 ? chunk.waitingBytes : chunk.encodedSize
            if byteCount >= Self.largeResponseBytes {
                return reservingMemory(forResponseOf: byteCount, to: client, send)
            }
        }
        guard byteCount >= Self.smallDeliveryBytes else {
            return heapMeter.allowsGrowth() ? send() : limitingSmallReplies(to: client, send)
        }
        guard isAboveMemoryLimit(afterBuffering: byteCount) || mustAvoidCopies() else { return send() }
        guard !client.isEvicted else { return }
        guard client.stage == .open, let connection = client.connection else { return send() }
        let heldBefore = client.dialect.heldBytes
        // This reply may complete a response that contains everything that the protocol has kept.
        if heldBefore >= Self.largeResponseBytes, !hasMemory(for: Self.copiesPerResponse * heldBefore) {
            return evictSoon(connection)
        }
        let isCritical = !hasMemory(for: 0)
        send()
        guard isCritical, client.stage == .open else { return }
        if client.dialect.heldBytes - heldBefore >= Self.smallDeliveryBytes { evictSoon(connection) }
    }

    /// Calls `send` in a critical shortage. Evicts the client if its protocol adds the reply to many that it keeps, for
    /// example in batches.
    private func limitingSmallReplies(to client: ClientConnection, _ send: () -> Void) {
        guard !client.isEvicted else { return }
        let heldBefore = client.dialect.heldBytes
        send()
        guard heldBefore >= Self.idleBytes, client.stage == .open, let connection = client.connection else { return }
        if client.dialect.heldBytes > heldBefore { evictSoon(connection) }
    }

    /// Calls `send`, which encodes the confirmation of a subscription or the rows of a query. Evicts the client instead
    /// if that does not fit in memory.
    ///
    /// A confirmation lists all matching topics, and a single row can have many megabytes. Their memory is reserved,
    /// because all loops could otherwise claim the same free memory.
    private func reservingMemory(forResponseOf size: Int, to client: ClientConnection, _ send: () -> Void) {
        guard size >= Self.largeResponseBytes, client.stage == .open, let connection = client.connection else {
            return send()
        }
        guard !client.isEvicted else { return }
        // GraphQL and RustyDB wrap the encoded data, which takes one more copy.
        let needed = (Self.copiesPerResponse + 1) * size
        var reserved: Int
        repeat {
            reserved = Self.reservedResponseBytes.load(ordering: .relaxed)
            guard hasMemory(for: reserved + needed) else { return evictSoon(connection) }
        } while !Self.reservedResponseBytes.compareExchange(
            expected: reserved, desired: reserved + needed, ordering: .relaxed
        ).exchanged
        send()
        Self.reservedResponseBytes.subtract(needed, ordering: .relaxed)
    }

    /// Replaces the result of a read with a refusal if the node has no memory for it. An HTTP call keeps all its
    /// results until the last one has arrived, which is too late for the ``HandlerGuard``'s own check.
    func limiting(_ reply: Reply, for call: HTTPCall) -> Reply {
        if case .rows(let chunk) = reply { return canAffordEncoding(chunk) ? reply : HandlerGuard.refusal }
        let byteCount = reply.resultBytes
        guard byteCount > 0, isAboveMemoryLimit(afterBuffering: byteCount) else { return reply }
        let isAllowed = HandlerGuard(limit: settings.memoryLimit).allows(call.resultBytes + byteCount)
        return isAllowed ? reply : HandlerGuard.refusal
    }

    /// Whether a handler may encode a part of a query's result.
    private func canAffordEncoding(_ chunk: QueryChunk) -> Bool {
        guard isAboveMemoryLimit(afterBuffering: chunk.waitingBytes) else { return true }
        let byteCount = chunk.encodedSize
        return byteCount < Self.largeResponseBytes || hasMemory(for: Self.copiesPerResponse * byteCount)
    }

    /// Counts bytes toward the next measurement, and returns whether the node was above its limit at the last one.
    func isAboveMemoryLimit(afterBuffering byteCount: Int) -> Bool {
        _ = updateBufferGuard(afterBuffering: byteCount)
        guard let limit = settings.memoryLimit, let used = bufferGuard?.lastUsed else { return false }
        return used > limit
    }

    /// Evicts a client whose ``Backlog`` takes a deleted row's last value in a memory shortage. Nothing else limits
    /// these values, because a deletion is a tiny request that the node accepts in any shortage.
    func checkMemory(afterPostponing record: Record, for connection: ConnectionID) {
        guard let former = record.message?.formerPayload, former.count >= Self.smallDeliveryBytes else { return }
        let headroom = RowDeletions.headroom(byteLimit: settings.queueBytes)
        // The first condition uses the last measurement, and so avoids a new one for each receiver.
        guard mustAvoidCopies() || bufferGuard?.wouldBecomeCritical(adding: headroom) == true else { return }
        if !hasMemory(for: headroom) { evictSoon(connection) }
    }

    /// Returns the body of a large event for a client, and how many of its bytes earlier receivers share. If the node
    /// has no memory for yet another copy of the message, evicts the client and returns nil.
    func bodyOrEvict(
        _ client: ClientConnection, of parts: EventParts, window: DeflateWindow?
    ) -> (body: SharedBody, sharedBytes: Int)? {
        if let known = encoder.cachedBody(of: parts, window: window) { return (known, known.bytes.count) }
        if mustAvoidCopies(), encoder.hasManyBodies(of: parts.item) {
            if let connection = client.connection { evictSoon(connection) }
            return nil
        }
        let body = encoder.encodeBody(of: parts, window: window, counting: &counters)
        bufferGuard?.countSharedCopy(body.bytes)
        return (body, 0)
    }

    /// Resets a connection if socket buffers fill the node's memory (see ``SendGuard``), and its socket holds output.
    /// Call this after sending to the socket. Returns whether it has reset the connection.
    ///
    /// - Parameter client: nil for an HTTP connection.
    func resetIfShortOfMemory(
        _ descriptor: CInt, afterSending byteCount: Int, to client: @autoclosure () -> ClientConnection?
    ) -> Bool {
        guard sendGuard?.hasShortage(afterSending: byteCount) == true, SocketMemory.holdsOutput(descriptor) else {
            return false
        }
        recordEmergencyEnd(of: client(), on: descriptor)
        SocketMemory.reset(descriptor)
        return true
    }

    /// Counts a connection that the caller is about to close, unless it is already evicted or has ended. Several checks
    /// can choose the same connection, and ``SocketEviction`` resets sockets without telling their loops.
    ///
    /// - Parameters:
    ///   - client: nil for a connection without a session.
    ///   - descriptor: nil if the socket is closed.
    func countEviction(of client: ClientConnection?, on descriptor: CInt?) {
        guard client?.isEvicted != true else { return }
        client?.isEvicted = true
        if let descriptor, !SocketMemory.hasEnded(descriptor) { counters[.evicted] += 1 }
    }

    private func recordEmergencyEnd(of client: ClientConnection?, on descriptor: CInt?) {
        countEviction(of: client, on: descriptor)
        warn(.memoryEmergency)
        client?.recordEnd(withCode: CloseCode.tryAgainLater.rawValue, "the node is short of memory")
    }

    /// Closes a client's connection if it holds more input than the node has memory for (see ``BufferGuard``). Call
    /// this after reading or decoding the client's input. Decoding can continue after the socket has closed.
    ///
    /// - Parameter byteCount: the memory that the connection's input uses, in bytes.
    func checkMemory(afterReadingFrom client: DuplexConnection, holding byteCount: Int) {
        guard client.stage != .closed, mustRefuseInput(holding: byteCount, unfinished: client.unfinishedInputBytes)
        else { return }
        evict(client)
    }

    /// Closes an HTTP or TLS connection if the node does not have enough memory for the connection's buffered input.
    func checkMemory(afterReadingFrom channel: any Channel, holding byteCount: Int, unfinished: Int) {
        if channel.isActive, mustRefuseInput(holding: byteCount, unfinished: unfinished) { evict(channel) }
    }

    /// Returns whether the node has no memory for a connection's input. If so, the caller must close the connection.
    ///
    /// - Parameters:
    ///   - byteCount: the memory that the connection's input uses, in bytes.
    ///   - unfinished: how many of these bytes belong to a message whose end has not arrived yet.
    func mustRefuseInput(holding byteCount: Int, unfinished: @autoclosure () -> Int) -> Bool {
        // Check how much memory the input uses, not how many bytes arrived. One small read can decompress to a
        // megabyte.
        guard byteCount >= Self.smallInputBytes else { return byteCount > 0 && mustRefuse(smallAmount: byteCount) }
        guard isInEmergency(afterBuffering: byteCount),
            bufferGuard?.isCritical == true || unfinished() >= EvictionOrder.largeBytes
        else { return false }
        warn(.memoryEmergency)
        return true
    }

    /// Returns whether the node has no memory for a socket that it has just accepted. If so, the caller must close it.
    func mustRefuseSocket() -> Bool { mustRefuse(smallAmount: Self.connectionBytes) }

    /// A few KiB matter only if many connections take them at once, and the system may soon kill the node.
    private func mustRefuse(smallAmount byteCount: Int) -> Bool {
        guard isInEmergency(afterBuffering: byteCount), bufferGuard?.isExhausted == true,
            SocketMemory.baseTotal > Self.reservedSocketBytes
        else { return false }
        warn(.memoryEmergency)
        return true
    }

    /// Returns whether the node has no memory for an HTTP request. If so, the caller must close the connection.
    ///
    /// - Parameter isFirst: whether the connection has no handlers yet. Such a request is refused before the shortage
    ///   is critical, because the handlers allocate much of their memory later, on other threads.
    func mustRefuseHTTPRequest(isFirst: Bool) -> Bool {
        guard sessionlessChannels.count > Self.reservedHTTPConnections,
            isInEmergency(afterBuffering: isFirst ? HTTPRelay.handlerBytes : HTTPRelay.requestBytes),
            isFirst || bufferGuard?.isCritical == true
        else { return false }
        warn(.memoryEmergency)
        return true
    }

    /// Returns whether the broker may allocate `byteCount` bytes for subscriptions or a reply. The result is false if
    /// the node is critically short of memory, or if a large amount would make it so (see ``BufferGuard``).
    func hasMemory(for byteCount: Int) -> Bool {
        let isCritical = isInEmergency(afterBuffering: byteCount) && bufferGuard?.isCritical == true
        let isTooLarge = bufferGuard?.wouldBecomeCritical(adding: byteCount) == true
        guard isCritical || isTooLarge || bufferGuard?.isExhausted == true else { return true }
        warn(.memoryEmergency)
        return false
    }

    /// Returns whether a connection may keep the memory that one large step of its work took. See ``HeapMeter``.
    func canSpare(_ byteCount: Int) -> Bool {
        _ = isInEmergency(afterBuffering: byteCount)
        guard bufferGuard?.canSpare(byteCount, at: settings.clock().monotonic) == false else { return true }
        warn(.memoryEmergency)
        pauseResults()
        return false
    }

    /// Ends a step of a connection's work (``GrowthMeter``). Evicts the connection if the step took too much memory.
    func endStep(_ mark: Int, of connection: ConnectionID?) {
        if !heapMeter.endStep(mark), let connection { evictSoon(connection) }
    }

    /// Measures the node's memory if this loop has allocated much since the last time.
    func measureIfHeapHasGrown() {
        guard heapMeter.isMeasurementDue() else { return }
        if isAboveMemoryLimit(afterBuffering: BufferGuard.measuringInterval) { pauseResults() }
    }

    /// Evicts a session's connection in the middle of its work. The client's output stops now. The socket is closed in
    /// a later task, because the broker's remaining effects may still refer to the session.
    func evictSoon(_ connection: ConnectionID, because cause: EvictionCause = .memory) {
        let client: ClientConnection? =
            switch sessions.owner(of: connection) {
            case .client(let client), .branch(let client as ClientConnection, _): client
            case .httpCall, nil: nil
            }
        if let client, client.stage == .open, let main = client.connection {
            if cause == .memory { countEviction(of: client, on: client.transport?.descriptor) }
            port.run { loop in
                guard let client = loop.client(main), client.stage != .closed else { return }
                client.discardPostponedWork()
                loop.closeSocket(of: client)
            }
        }
        close(connection, CloseCode.tryAgainLater.rawValue, cause.reason)
    }

    private func isInEmergency(afterBuffering byteCount: Int) -> Bool {
        measureIfHeapHasGrown()
        return updateBufferGuard(afterBuffering: byteCount)
    }

    /// Returns whether the node is in a ``MemoryEmergency``.
    private func updateBufferGuard(afterBuffering byteCount: Int) -> Bool {
        let isReached = bufferGuard?.isInEmergency(afterBuffering: byteCount, at: settings.clock().monotonic) {
            Int(clamping: ProcessUsage.memory) + SocketMemory.lastTotal
        }
        return isReached == true
    }

    /// Discards the replies that an HTTP call has collected, and closes its session. If the client is still connected,
    /// it receives an error in place of each discarded reply.
    private func evictCall(_ connection: ConnectionID) {
        guard case .httpCall(let call)? = sessions.owner(of: connection) else { return }
        counters[.evicted] += 1
        call.abort(because: "the node is short of memory", at: settings.clock().wall)
        closed(connection)
    }

    /// Closes a client's socket at once, because an orderly close would keep the unsent output in memory for seconds.
    /// The client is told the reason only if the socket's send buffer has room.
    private func evict(_ client: ClientConnection) {
        countEviction(of: client, on: client.transport?.descriptor)
        client.discardPostponedWork()
        // Free the buffered input now instead of when the session ends. If thousands of connections close at once,
        // ending their sessions takes a while.
        client.discardUnfinishedInput()
        client.close(code: CloseCode.tryAgainLater.rawValue, "the node is short of memory")
        closeSocket(of: client)
    }

    private func closeSocket(of client: ClientConnection) {
        if case .channel(let context) = client.transport { closeAtOnce(context.channel) } else { client.closeNow() }
    }

    func evict(_ channel: any Channel) {
        if let client = try? channel.pipeline.syncOperations.handler(type: ClientConnection.self) {
            return evict(client)
        }
        countEviction(of: nil, on: channel.descriptor)
        closeAtOnce(channel)
    }

    private func evict(_ socket: BareSocket) {
        guard let reader = socket.reader else { return }
        if let client = reader as? ClientConnection { return evict(client) }
        countEviction(of: nil, on: socket.descriptor)
        socket.close()
    }

    private func closeAtOnce(_ channel: any Channel) {
        if let tls = try? channel.pipeline.syncOperations.context(handlerType: NIOSSLServerHandler.self) {
            // Bypass the TLS handler, which would wait for the client's `close_notify`.
            tls.close(promise: nil)
        } else {
            channel.close(promise: nil)
        }
    }
}

extension QueryChunk {
    /// The approximate size of the rows as JSON, in bytes. It can be six times their memory.
    fileprivate var encodedSize: Int { rows.reduce(0) { $0 + $1.sizeInChunk } }
}
