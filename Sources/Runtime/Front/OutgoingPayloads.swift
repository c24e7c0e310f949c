import Broker

/// Limits the memory of the requests and queue group messages that one event loop is sending to other nodes.
///
/// The loop encodes a copy of each message, and hands it to the control plane. The control plane either adds the copy
/// to the send queue of the other node, which has its own limit, or returns it to the loop. Until then, the copy counts
/// here. Without this limit, a message for a thousand queue groups would be copied a thousand times at once.
struct OutgoingPayloads {
    /// 32 MiB. This is more than the send queue of one node holds.
    private static let byteLimit = 32 << 20
    /// When this many bytes are unconfirmed (1 MiB), the loop asks the control plane for a confirmation.
    private static let confirmationThreshold = 1 << 20
    /// The approximate size of an encoded message without its payload.
    private static let overhead = 256

    /// The size of the messages that the control plane may not have handled yet.
    private var bytes = 0
    /// The part of `bytes` that the pending confirmation covers; nil if no confirmation is pending.
    private var confirmingBytes: Int?

    /// Counts a message. Returns false if there is no room, in which case the message must not be sent.
    ///
    /// Only requests and queue group messages are counted, because their senders can try again.
    mutating func admit(_ message: PeerMessage) -> Bool {
        switch message {
        case .request, .work:
            guard bytes < Self.byteLimit else { return false }
            bytes += Self.overhead + message.payloadCount
            return true
        default: return true
        }
    }

    /// Returns true if the loop must now ask the control plane to confirm that it has handled all messages so far.
    mutating func startConfirmationIfDue() -> Bool {
        guard confirmingBytes == nil, bytes >= Self.confirmationThreshold else { return false }
        confirmingBytes = bytes
        return true
    }

    mutating func confirmationArrived() { bytes -= confirmingBytes.take() ?? 0 }
}
