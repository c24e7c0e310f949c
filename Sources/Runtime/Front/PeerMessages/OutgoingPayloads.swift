import Broker
import Model

/// Limits the memory of the requests and queue group messages that one event loop is sending to other nodes.
///
/// The loop encodes a copy of each message, and hands it to the control plane. The control plane either adds the copy
/// to the send queue of the other node, which has its own limit, or returns it to the loop. Until then, the copy counts
/// toward this limit. Otherwise, a message for a thousand queue groups would be copied a thousand times at once.
///
/// Each destination node has one limit for small requests and one for all other messages. So a burst of large messages
/// for one node holds up neither small requests nor messages for other nodes. There is also a total limit.
///
/// Group messages must stay in order, so small and large ones share a limit. Once a message is refused, later messages
/// for the same member are refused too. This ends when the loop has returned all refused messages to their group.
package struct OutgoingPayloads {
    /// The messages that share a limit.
    private struct Lane: Hashable {
        let node: NodeID
        let isForSmallRequests: Bool

        /// The lane's limit in bytes. By default, large messages get 32 MiB: more than a node's send queue can hold.
        func byteLimit(of limit: Int) -> Int { isForSmallRequests ? limit / 4 : limit / 2 }

        /// A second limit, on the bytes in all lanes together. Once it is reached, this lane refuses messages. Lanes
        /// for small requests get an extra quarter, so that other messages cannot crowd out those requests.
        func totalByteLimit(of limit: Int) -> Int { isForSmallRequests ? limit + limit / 4 : limit }

        init(for message: PeerMessage, to node: NodeID) {
            self.node = node
            isForSmallRequests =
                if case .request = message { message.payloadCount <= OutgoingPayloads.smallBytes } else { false }
        }
    }

    /// The receiver of a group message.
    private enum Member: Hashable {
        case session(String, GroupKey)
        case consumer(ConsumerID, NodeID)

        init?(receiving message: PeerMessage, on node: NodeID) {
            switch message {
            case .work(let work): self = .session(work.session, work.key)
            case .consumer(.assigned(let id, _, _, _, _)): self = .consumer(id, node)
            default: return nil
            }
        }
    }

    /// The largest payload of a small request, in bytes.
    private static let smallBytes = 1_024
    /// When this many bytes are unconfirmed (1 MiB), the loop asks the control plane for a confirmation.
    private static let confirmationThreshold = 1 << 20
    /// The approximate size of an encoded message without its payload.
    private static let overhead = 256

    /// The limit for all lanes together, in bytes, without the reserve for small requests.
    private let limit: Int
    /// The size of the messages that this loop has passed to the control plane. A message counts until the control
    /// plane confirms that it has handled the message.
    private var bytes: [Lane: Int] = [:]
    /// The sum of `bytes`.
    private var totalBytes = 0
    /// A copy of `bytes`, taken when the loop asked the control plane for a confirmation; nil if no confirmation is
    /// pending. The confirmation means that the control plane has handled all the messages counted here.
    private var confirmingBytes: [Lane: Int]?
    /// For each group member, the number of deliveries that ``admit(_:to:)`` has refused. A delivery counts until the
    /// event loop has returned it to the group.
    private var refusedCounts: [Member: Int] = [:]

    /// - Parameter limit: in bytes. It must be at least 4 MiB, or a lane could fill up before a confirmation is due.
    package init(limit: Int = 64 << 20) { self.limit = limit }

    /// Counts a message to another node towards the size limits. Returns false if there is no room. The loop must then
    /// return the message to the broker instead of sending it, and call ``noteReturn(of:refusedFor:)``.
    ///
    /// The limits apply only to requests and to deliveries for group members, because their senders can try again.
    package mutating func admit(_ message: PeerMessage, to node: NodeID) -> Bool {
        switch message {
        case .request, .work, .consumer(.assigned):
            let lane = Lane(for: message, to: node)
            let hasRoom =
                bytes[lane, default: 0] < lane.byteLimit(of: limit) && totalBytes < lane.totalByteLimit(of: limit)
            if let member = Member(receiving: message, on: node), !hasRoom || refusedCounts[member] != nil {
                refusedCounts[member, default: 0] += 1
                return false
            }
            guard hasRoom else { return false }
            let size = Self.overhead + message.payloadCount
            bytes[lane, default: 0] += size
            totalBytes += size
            return true
        default: return true
        }
    }

    /// Call this when you give a message back to the broker because ``admit(_:to:)`` refused it.
    package mutating func noteReturn(of message: PeerMessage, refusedFor node: NodeID) {
        guard let member = Member(receiving: message, on: node), let count = refusedCounts[member] else { return }
        refusedCounts[member] = count > 1 ? count - 1 : nil
    }

    /// Returns true if the loop must now ask the control plane to confirm that it has handled all messages so far.
    package mutating func startConfirmationIfDue() -> Bool {
        guard confirmingBytes == nil, totalBytes >= Self.confirmationThreshold else { return false }
        confirmingBytes = bytes
        return true
    }

    package mutating func confirmationArrived() {
        for (lane, confirmed) in confirmingBytes.take() ?? [:] {
            let left = bytes[lane, default: 0] - confirmed
            bytes[lane] = left > 0 ? left : nil
            totalBytes -= confirmed
        }
    }
}
