import Broker
import NIOCore
import NIOSSL
import WebSocket

/// An open connection that the ``MemoryGuard`` may close.
struct EvictionCandidate: Sendable {
    let channel: any Channel
    let memory: ConnectionMemory
}

extension FrontLoop {
    /// The approximate memory of an idle connection, in bytes.
    private static let idleBytes = 4_096
    /// How long the loop closes connections before it serves its other clients.
    private static let evictionTime = TimeAmount.milliseconds(20)

    /// Estimates the memory of every connection of this loop. The node calls this only when it is short of memory, and
    /// never on behalf of a client, so the work is not spread over several iterations of the loop.
    func evictionCandidates() -> [EvictionCandidate] {
        var candidates: [EvictionCandidate] = []
        for case .client(let client)? in owners {
            guard let channel = client.context?.channel, let connection = client.connection,
                let session = memory(of: connection, branches: client.branchConnections)
            else { continue }
            let bytes = Self.idleBytes + session.bytes + client.heldBytes
            let memory = ConnectionMemory(user: session.user, address: client.address, bytes: bytes)
            candidates.append(EvictionCandidate(channel: channel, memory: memory))
        }
        for channel in sessionlessChannels {
            let relay = try? channel.pipeline.syncOperations.handler(type: HTTPRelay.self)
            let unsent = (try? channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
            let bytes = Self.idleBytes + (relay?.unansweredBytes ?? 0) + unsent
            let address = NetworkAddress(channel.remoteAddress)?.subscriber
            let memory = ConnectionMemory(user: "", address: address, bytes: bytes)
            candidates.append(EvictionCandidate(channel: channel, memory: memory))
        }
        return candidates
    }

    /// Closes connections from the start of `channels` until the time is up. Returns the remaining ones.
    func evict(_ channels: ArraySlice<any Channel>) -> ArraySlice<any Channel> {
        let end = NIODeadline.now() + Self.evictionTime
        var rest = channels
        while let channel = rest.popFirst() {
            if channel.isActive { evict(channel) }
            if NIODeadline.now() >= end { break }
        }
        return rest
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
