import Broker
import Model

/// Limits the memory of the requests and queue group messages that one event loop is sending to other nodes.
///
/// The loop encodes a copy of each message, and hands it to the control plane. The control plane either adds the copy
/// to the send queue of the other node, which has its own limit, or returns it to the loop. Until then, the copy counts
/// here. Without this limit, a message for a thousand queue groups would be copied a thousand times at once.
///
/// Each node has one limit for small messages and one for large messages. So a burst of large messages holds up neither
/// small messages nor messages for other nodes.
package struct OutgoingPayloads {
    /// The messages that share a limit.
    private struct Lane: Hashable {
        let node: NodeID
        let isSmall: Bool

        /// The limit for large messages is more than the send queue of one node holds.
        var byteLimit: Int { isSmall ? 16 << 20 : 32 << 20 }
    }

    /// The largest payload of a small message, in bytes.
    private static let smallBytes = 1_024
    /// When this many bytes are unconfirmed (1 MiB), the loop asks the control plane for a confirmation.
    private static let confirmationThreshold = 1 << 20
    /// The approximate size of an encoded message without its payload.
    private static let overhead = 256

    /// The size of the messages that the control plane may not have handled yet.
    private var bytes: [Lane: Int] = [:]
    /// The sum of `bytes`.
    private var totalBytes = 0
    /// The part of `bytes` that the pending confirmation covers; nil if no confirmation is pending.
    private var confirmingBytes: [Lane: Int]?

    package init() {}

    /// Counts a message for another node. Returns false if there is no room, in which case it must not be sent.
    ///
    /// Only requests and messages for members of a group are counted, because their senders can try again.
    package mutating func admit(_ message: PeerMessage, to node: NodeID) -> Bool {
        switch message {
        case .request, .work, .consumer(.assigned):
            let lane = Lane(node: node, isSmall: message.payloadCount <= Self.smallBytes)
            guard bytes[lane, default: 0] < lane.byteLimit else { return false }
            let size = Self.overhead + message.payloadCount
            bytes[lane, default: 0] += size
            totalBytes += size
            return true
        default: return true
        }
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
