import Broker
import Model
import NIOCore
import NIOSSL
import WebSocket

/// Something that the ``MemoryGuard`` can end to free memory.
enum EvictionTarget: Sendable {
    /// An open connection.
    case channel(any Channel)
    /// The session of an ``HTTPCall``. Its client may have disconnected already.
    case httpCall(ConnectionID)
}

/// An ``EvictionTarget`` and its estimated memory.
struct EvictionCandidate: Sendable {
    let target: EvictionTarget
    let memory: ConnectionMemory
}

extension FrontLoop {
    /// The approximate memory of an idle connection, in bytes.
    private static let idleBytes = 4_096
    /// How long the loop closes connections before it serves its other clients.
    private static let evictionTime = TimeAmount.milliseconds(20)

    /// Estimates the memory of every connection and HTTP call of this loop. The node calls this only when it is short
    /// of memory, and never on behalf of a client, so the work is not spread over several iterations of the loop.
    func evictionCandidates() -> [EvictionCandidate] {
        var candidates: [EvictionCandidate] = []
        for case .client(let client)? in owners {
            guard let channel = client.context?.channel, let connection = client.connection,
                let session = memory(of: connection, branches: client.branchConnections)
            else { continue }
            let bytes = Self.idleBytes + session.bytes + client.heldBytes
            let memory = ConnectionMemory(user: session.user, address: client.address, bytes: bytes)
            candidates.append(EvictionCandidate(target: .channel(channel), memory: memory))
        }
        for channel in sessionlessChannels {
            let relay = try? channel.pipeline.syncOperations.handler(type: HTTPRelay.self)
            let unsent = (try? channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
            let bytes = Self.idleBytes + (relay?.unansweredBytes ?? 0) + unsent
            let address = NetworkAddress(channel.remoteAddress)?.subscriber
            let memory = ConnectionMemory(user: "", address: address, bytes: bytes)
            candidates.append(EvictionCandidate(target: .channel(channel), memory: memory))
        }
        for (connection, call) in httpCalls {
            guard let session = self.memory(of: connection, branches: []) else { continue }
            let bytes = Self.idleBytes + session.bytes + call.heldBytes
            let estimate = ConnectionMemory(user: session.user, address: call.address, bytes: bytes)
            candidates.append(EvictionCandidate(target: .httpCall(connection), memory: estimate))
        }
        return candidates
    }

    /// Ends connections and calls from the start of `targets` until the time is up. Returns the remaining ones.
    func evict(_ targets: ArraySlice<EvictionTarget>) -> ArraySlice<EvictionTarget> {
        let end = NIODeadline.now() + Self.evictionTime
        var rest = targets
        while let target = rest.popFirst() {
            switch target {
            case .channel(let channel): if channel.isActive { evict(channel) }
            case .httpCall(let connection): evictCall(connection)
            }
            if NIODeadline.now() >= end { break }
        }
        return rest
    }

    /// Frees the replies of an HTTP call, and closes its session. The client gets refusals if it is still connected.
    private func evictCall(_ connection: ConnectionID) {
        guard case .httpCall(let call)? = owner(connection) else { return }
        counters[.evicted] += 1
        call.abort(because: "the node is short of memory", at: settings.clock().wall)
        closed(connection)
    }

    /// Tells the client why, if its socket has room, and closes the socket at once. An orderly close would keep the
    /// unsent output in memory for seconds.
    private func evict(_ channel: any Channel) {
        counters[.evicted] += 1
        let pipeline = channel.pipeline.syncOperations
        let client = try? pipeline.handler(type: ClientConnection.self)
        client?.close(code: CloseCode.tryAgainLater.rawValue, "the node is short of memory")
        if let tls = try? pipeline.context(handlerType: NIOSSLServerHandler.self) {
            // Bypass the TLS handler, which would wait for the client's `close_notify`.
            tls.close(promise: nil)
        } else {
            channel.close(promise: nil)
        }
    }
}
