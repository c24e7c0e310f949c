import Model

/// The reads that are waiting for a ``Bookmark`` (a message number) to be converted to a cursor. A read must wait if
/// the bookmark was issued by another node, or by this node before a restart.
///
/// This node first tries the conversion itself. If the result is not exact, this node asks all other nodes to convert
/// the bookmark. Each answer is either the exact cursor or an earlier one. So the cursor that is furthest ahead is the
/// best, and this node uses it.
package struct BookmarkLookups {
    private var lookups: [UInt64: Lookup] = [:]

    /// The maximum number of concurrent lookups. If a read needs another lookup, the node refuses the read, and the
    /// client tries again.
    private static let limit = 10_000
    /// How long a lookup waits for other nodes. A timeout is needed because one of them may have just failed.
    private static let timeout = Duration.seconds(1)

    package struct Lookup {
        let history: NumberedHistory
        let bookmark: Bookmark
        let connection: ConnectionID
        let reference: RequestReference
        /// The best answer so far.
        package var cursor: Cursor?
        /// The number of peers that have yet to answer. Nil until the peers are asked.
        var unanswered: Int?

        package init(
            history: NumberedHistory, bookmark: Bookmark, connection: ConnectionID, reference: RequestReference
        ) {
            (self.history, self.bookmark, self.connection, self.reference) = (history, bookmark, connection, reference)
        }
    }

    package init() {}

    package var isFull: Bool { lookups.count >= Self.limit }

    package mutating func start(_ lookup: Lookup, at location: ShardLocation, _ turn: inout Turn) {
        let id = RequestID(origin: location.origin, loop: location.loop, number: turn.nextNumber())
        lookups[id.number] = lookup
        ask([location.origin.node], id, lookup, &turn)
    }

    /// Handles a node's answer to a bookmark lookup. If this answer finishes the lookup, returns the lookup; otherwise
    /// nil.
    package mutating func answered(_ id: RequestID, _ cursor: Cursor?, peers: [NodeID], _ turn: inout Turn) -> Lookup? {
        guard var lookup = lookups[id.number] else { return nil }
        if let cursor, cursor.messageCount >= lookup.cursor?.messageCount ?? 0 { lookup.cursor = cursor }
        let isFirst = lookup.unanswered == nil
        lookup.unanswered = lookup.unanswered.map { $0 - 1 } ?? peers.count
        lookups[id.number] = lookup
        if lookup.cursor?.messageCount == lookup.bookmark.number || lookup.unanswered == 0 {
            return remove(id.number, &turn)
        }
        if isFirst {
            ask(peers, id, lookup, &turn)
            turn.schedule(.bookmarkLookup(id.number), at: turn.now.monotonic + Self.timeout)
        }
        return nil
    }

    /// Removes and returns a lookup.
    package mutating func remove(_ number: UInt64, _ turn: inout Turn) -> Lookup? {
        turn.cancel(.bookmarkLookup(number))
        return lookups.removeValue(forKey: number)
    }

    private func ask(_ nodes: [NodeID], _ id: RequestID, _ lookup: Lookup, _ turn: inout Turn) {
        let message = NumberingMessage.locate(id, lookup.history.topic, lookup.bookmark)
        for node in nodes { turn.emit(.peerMessage(.numbering(message), to: node, loop: 0)) }
    }
}
