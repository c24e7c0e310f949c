import Model

/// An action that the caller of ``Replication`` must perform. The caller must perform the actions in order.
package enum ReplicationEffect: Sendable {
    /// Send a frame to a peer. The caller need not retry: ``Replication`` resends lost frames.
    case send(NodeID, [UInt8])
    /// Read the log, and pass the result to ``Replication/chunk(_:for:in:)``.
    case read(PeerReadPurpose, JournalRead)
    /// Read the ring buffer of a memory topic for a peer, and pass the result to ``Replication/ring(_:for:boot:in:)``.
    case readRing(NodeID, boot: Boot, RingRead)
    /// Write records that were recovered from peers back into the log, at their original positions.
    case repair([Record])
    /// Tell the log what the other nodes have answered about a range of damaged records.
    case resolve(AbsentRange, RepairOutcome)
    /// This node's records up to this local sequence number are now on enough nodes to count as `replicated`.
    case replicated(through: UInt64)
    /// Tell the event loop `loop` that every reachable member has confirmed the loop's change of subscriptions or of
    /// presence. `id` identifies the loop's request.
    case interestConfirmed(loop: Int, id: UInt64)
    /// Clients joined, left, changed their state, or started or stopped typing.
    case presence([PresenceShift])
    /// Deliver a received peer message to the event loop with this number.
    case peerMessage(loop: Int, [UInt8], from: NodeID)
    /// Return a peer message to the event loop that sent it, because the peer is unreachable or the peer's queue is
    /// full.
    case peerMessageReturned(Envelope)
    /// Open a new connection to the peer, because the old connection has been silent for too long.
    case reconnect(NodeID)
    /// A living member has exchanged no frames with this node for a long time. Most likely the TCP port for replication
    /// is blocked on one of the two nodes. Reported once per outage.
    case laneDown(NodeID)
    /// The connection to a peer works again after it was reported as down.
    case laneUp(NodeID)
    /// The list of the peers that are short of memory, or their highest severity, has changed. Unless the list is
    /// empty, limit what clients add.
    case peersShortOfMemory([NodeID], ShortageSeverity)
    /// The peer's version of the wire format is too old for the next item. This node stops sending records to the peer
    /// until the peer is upgraded.
    case outdated(NodeID, version: UInt8)
    /// An item of this size does not fit into any frame, so it was not sent to the peer.
    case oversized(NodeID, bytes: Int)
    /// A frame from the peer could not be decoded. It was ignored.
    case malformed(FormatError, from: NodeID)
    /// Call ``Garbage/free()`` on a thread that may be slow.
    case free(Garbage)
}

/// Why a part of the log is read.
package enum PeerReadPurpose: Hashable, Sendable {
    /// A peer is behind, and needs records that this node wrote.
    case push(NodeID, boot: Boot)
    /// A peer has asked for the records that one process wrote. The `Origin` identifies that process.
    case pull(NodeID, boot: Boot, Origin)
    /// A peer has lost records, and needs copies from this node.
    case repair(NodeID, boot: Boot)
}

/// Counters since the start of the node.
package struct ReplicationCounters: Equatable, Sendable {
    package internal(set) var framesSent: UInt64 = 0
    package internal(set) var framesResent: UInt64 = 0
    package internal(set) var framesReceived: UInt64 = 0
    /// Frames that arrived twice or out of order.
    package internal(set) var framesOutOfOrder: UInt64 = 0
    package internal(set) var framesMalformed: UInt64 = 0
    package internal(set) var recordsReceived: UInt64 = 0
    /// How many records arrived from a peer while earlier records were still missing; normally 0. This node refuses
    /// such a record, and asks the peer to resend the missing ones.
    package internal(set) var recordsEarly: UInt64 = 0
    package internal(set) var pulls: UInt64 = 0
    package internal(set) var snapshotsSent: UInt64 = 0
    /// Requests for missing messages of memory topics.
    package internal(set) var fetches: UInt64 = 0
    /// How often this node stopped waiting for missing messages of an in-memory topic, and reported them as lost.
    package internal(set) var fetchesGivenUp: UInt64 = 0
    /// How often this node has asked a peer for records that its own log has lost.
    package internal(set) var repairRequests: UInt64 = 0
    package internal(set) var recordsRecovered: UInt64 = 0
}
