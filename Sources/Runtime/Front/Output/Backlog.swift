import Broker
import DequeModule
import Model

/// Holds the output for a congested client until the client has read its earlier output.
///
/// When a client becomes congested, the broker stops delivering to it. But the broker may already have produced a whole
/// batch of deliveries (``DeliveryTurn/slice``). Once encoded, that batch could take gigabytes, because some protocols
/// encode a message once per subscription. So the backlog keeps the messages unencoded, and stores each payload only
/// once.
///
/// A backlog cannot grow without limit. It holds at most one batch of deliveries. ``entryLimit`` limits the notices
/// about subscriptions. Replies and presence events have their own limits.
final class Backlog {
    /// 2 MiB. Once more bytes than this are queued for a client, further messages wait unencoded in a backlog.
    static let threshold = 2 << 20
    /// A client with this many entries in its backlog is disconnected. The limit is needed because even a congested
    /// client keeps getting notices, for example about changed permissions.
    fileprivate static let entryLimit = 250_000
    /// How many bytes of the backlog the loop writes before it serves other clients: 256 KiB before compression. A
    /// larger message is still written whole.
    fileprivate static let bytesPerTurn: UInt64 = 262_144

    fileprivate enum Entry {
        case notice(Notice, session: ConnectionID)
        case bytes(WireBytes, frames: Int)
        /// One frame in several buffers. It is written or discarded as a whole.
        case buffers([WireBytes])
        /// A reply to a request. A closing connection discards the other entries of its backlog, but still sends the
        /// replies.
        case reply(WireBytes, frames: Int)
    }

    fileprivate var entries = Deque<Entry>()
    fileprivate var isScheduled = false
    private var keepsReplies = true
    /// Whether the loop is writing out the backlog. While this is true, writes go to the socket and are not added to
    /// the backlog again.
    fileprivate(set) var isWriting = false

    /// The approximate size of the waiting output, in bytes. Messages that are shared with other connections count in
    /// full.
    var byteCount: Int {
        entries.reduce(entries.count * MemoryLayout<Entry>.stride) { count, entry in
            switch entry {
            case .notice(.event(let item), _): count + item.record.payloadCount
            case .notice: count
            case .bytes(let bytes, _), .reply(let bytes, _): count + bytes.count
            case .buffers(let buffers): buffers.reduce(count) { $0 + $1.count }
            }
        }
    }

    /// Adds encoded output to the end of the backlog, so that it does not overtake the waiting messages.
    func append(_ bytes: WireBytes, frames: Int) { entries.append(.bytes(bytes, frames: frames)) }

    func append(buffers: [WireBytes]) { entries.append(.buffers(buffers)) }

    /// Marks the output that was just added as a reply.
    func markLastAsReply() {
        guard keepsReplies, !isWriting, case .bytes(let bytes, let frames) = entries.last else { return }
        entries[entries.count - 1] = .reply(bytes, frames: frames)
    }

    /// Allows the connection to drop all later replies when it closes. Call this before writing a reply that contains a
    /// cursor.
    ///
    /// Normally, a closing connection drops the messages in its backlog but still sends the replies. But a reply's
    /// cursor could point past the dropped messages. A client that resumed from that cursor would never receive them.
    func stopKeepingReplies() { keepsReplies = false }
}

extension ClientConnection {
    /// How many presence and typing events may be queued for a congested client before the node disconnects it. These
    /// events cannot be skipped: they are not in the log, so the client could not catch up on them later.
    private static let unreadPresenceLimit = 4_096

    /// Decides whether a notice can be written now or must wait in the backlog.
    ///
    /// - Parameter session: the connection's main session, or an additional session (``BranchID``).
    /// - Returns: true if the caller must write the notice; false if it was added to the backlog, or if the connection
    ///   is closing.
    func admit(_ notice: Notice, for session: ConnectionID) -> Bool {
        guard stage == .open else { return false }
        // A session can outlive its socket. Do not encode messages that nobody can receive.
        if transport == nil, case .event = notice { return false }
        guard isCongested, let connection else { return true }
        guard backlog?.entries.count ?? 0 < Backlog.entryLimit else {
            close(code: 1008, "too slow: more than \(Backlog.entryLimit) notices are unread")
            return false
        }
        let mayResubscribe = session == connection && dialect.tracksSubscriptions
        switch notice {
        case .gap where mayResubscribe, .subscriptionEnded where mayResubscribe:
            // Pass this notice to the protocol adapter now. If the notice waited in the backlog, the client could
            // subscribe again in the meantime, and the adapter would apply the old notice to the new subscription. The
            // client still gets everything in order, because the adapter's output goes to the end of the backlog.
            return true
        case .event, .gap, .cursor, .subscriptionEnded:
            guard backlog != nil || queuedBytes > Backlog.threshold else { return true }
            if backlog == nil { backlog = Backlog() }
            loop.excludeFromBatch(connection)
            backlog?.entries.append(.notice(notice, session: session))
            return false
        case .presence, .presenceCount, .typing:
            unreadPresenceEvents += 1
            guard unreadPresenceEvents > Self.unreadPresenceLimit else { return true }
            close(code: 1008, "too slow: more than \(Self.unreadPresenceLimit) presence events are unread")
            return false
        default: return true
        }
    }

    /// Schedules the next part of the backlog for writing.
    func resumeBacklog() {
        guard let backlog, !backlog.isScheduled else { return }
        backlog.isScheduled = true
        loop.pause.then { self.writeBacklog() }
    }

    /// Empties the backlog of a connection that is closing. Sends the replies in the backlog, but drops the published
    /// messages. The client can get those messages later by resuming from its cursor.
    func discardBacklog() {
        guard let backlog, let connection else { return }
        // Newer messages for this client may be waiting in a batch that several connections share. Move them into the
        // backlog, so that they are dropped too. If the client received a newer message, its cursor would move past the
        // dropped messages, and it would never get those.
        backlog.isWriting = false
        loop.excludeFromBatch(connection)
        let entries = backlog.entries
        // Empty the backlog, but do not set it to nil. A connection that has a backlog counts as congested, and so gets
        // no further messages.
        (backlog.entries, backlog.isWriting) = ([], true)
        for case .reply(let bytes, let frames) in entries { enqueue(bytes, frames: frames) }
    }

    private func writeBacklog() {
        guard let backlog, let connection, transport != nil else { return }
        loop.deferringEffects {
            loop.excludeFromBatch(connection)
            let end = loop.counters[.bytesSent] + Backlog.bytesPerTurn
            backlog.isWriting = true
            while stage == .open, transport != nil, loop.counters[.bytesSent] < end,
                let entry = backlog.entries.popFirst()
            {
                switch entry {
                case .notice(let notice, let session): loop.write(notice, to: session)
                case .buffers(let buffers): enqueue(buffers: buffers)
                case .bytes(let bytes, let frames), .reply(let bytes, let frames): enqueue(bytes, frames: frames)
                }
            }
            backlog.isWriting = false
        }
        backlog.isScheduled = false
        if backlog.entries.isEmpty { self.backlog = nil }
        updateCongestion()
    }
}
