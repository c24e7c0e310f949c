import Glibc
import Model

/// The members whose records have changed and must still be sent to other nodes. The queue also counts how many times
/// each record has been sent.
///
/// The queue stores only member ids, and each id at most once. To build a packet, the caller looks up each member's
/// current record.
package struct GossipQueue: Sendable {
    private struct Entry: Sendable {
        let node: NodeID
        /// How many times the record was sent since it last changed.
        var transmissions: Int
    }

    private var entries: [Entry] = []

    package init() {}

    package var isEmpty: Bool { entries.isEmpty }

    /// The queued members, sorted by the number of transmissions and then by id.
    package var order: [NodeID] {
        entries.sorted { ($0.transmissions, $0.node) < ($1.transmissions, $1.node) }.map(\.node)
    }

    /// Queues a member, so that its state is gossiped to the other nodes. If the member is already in the queue, its
    /// count of transmissions starts again at 0.
    package mutating func enqueue(_ node: NodeID) {
        if let index = entries.firstIndex(where: { $0.node == node }) {
            entries[index].transmissions = 0
        } else {
            entries.append(Entry(node: node, transmissions: 0))
        }
    }

    /// Notes that a member's record was sent once more. After `limit` transmissions, removes the member from this
    /// queue.
    package mutating func recordTransmission(of node: NodeID, limit: Int) {
        guard let index = entries.firstIndex(where: { $0.node == node }) else { return }
        entries[index].transmissions += 1
        if entries[index].transmissions >= limit { entries.remove(at: index) }
    }

    package mutating func remove(_ node: NodeID) {
        entries.removeAll { $0.node == node }
    }

    /// Returns how many times each record is sent: `multiplier` × ⌈log10(`members` + 1)⌉. The formula comes from
    /// `retransmitLimit` in HashiCorp's memberlist.
    package static func retransmitLimit(multiplier: Int, members: Int) -> Int {
        multiplier * Int(log10(Double(members + 1)).rounded(.up))
    }
}
