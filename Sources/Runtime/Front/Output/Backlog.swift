import Broker
import DequeModule
import Dialects
import Model
import NIOCore

/// Holds a client's output until the client has read its earlier output, or until the event loop has time to write it
/// (``OutputBudget``).
///
/// When a client becomes congested, the broker stops delivering to it. But the broker may already have produced a whole
/// batch of deliveries (``DeliveryTurn/slice``). Once encoded, that batch could take gigabytes, because some protocols
/// encode a message once per subscription. So the backlog keeps the messages unencoded, and stores each payload only
/// once.
///
/// A backlog cannot grow without limit. Once it is long, the client is congested, and gets at most one more batch of
/// deliveries. ``entryLimit`` limits the notices about subscriptions. Replies and presence events have their own
/// limits.
final class Backlog {
    /// 2 MiB. Once more bytes than this are queued for a client, further messages wait unencoded in a backlog.
    static let threshold = 2 << 20
    /// The memory for the entries of all backlogs that wait for one loop, without their payloads: 16 MiB. A client that
    /// exceeds its share is congested.
    private static let entryBytesPerLoop = 16 << 20
    /// A client with this many entries in its backlog is disconnected. The limit is needed because even a congested
    /// client keeps getting notices, for example about changed permissions.
    fileprivate static let entryLimit = 250_000
    /// How many bytes of the backlog the loop writes before it serves other clients: 256 KiB before compression. A
    /// larger message is still written whole.
    fileprivate static let bytesPerTurn: UInt64 = 262_144

    enum Entry {
        case notice(Notice, session: ConnectionID)
        /// A large event whose body is not encoded yet. The protocol adapter already regards it as sent.
        indirect case parts(EventParts)
        case bytes(WireBytes, frames: Int, isShared: Bool)
        /// One frame in several buffers. It is written or discarded as a whole.
        case buffers([WireBytes], sharedBytes: Int)
        /// A reply to a request. A closing connection discards the other entries of its backlog, but still sends the
        /// replies.
        case reply(WireBytes, frames: Int)

        /// The approximate size of the entry, given a way to measure encoded output.
        fileprivate func byteCount(measuring size: (WireBytes) -> Int) -> Int {
            let own = MemoryLayout<Entry>.stride
            switch self {
            case .notice(.event(let item), _): return own + item.record.payloadCount
            case .notice: return own
            case .parts(let parts): return own + parts.head.count + parts.item.record.payloadCount + parts.tail.count
            case .bytes(let bytes, _, _), .reply(let bytes, _): return own + size(bytes)
            case .buffers(let buffers, _): return buffers.reduce(own) { $0 + size($1) }
            }
        }
    }

    fileprivate var entries = Deque<Entry>()
    fileprivate var isScheduled = false
    /// The size of the waiting entries before compression.
    fileprivate var waitingBytes = 0
    private var keepsReplies = true
    /// Whether the loop is writing out the backlog. While this is true, writes go to the socket and are not added to
    /// the backlog again.
    fileprivate(set) var isWriting = false

    /// The approximate size of the waiting output, in bytes. Messages that are shared with other connections count in
    /// full.
    var byteCount: Int { entries.reduce(0) { count, entry in count + entry.byteCount(measuring: { $0.count }) } }

    /// Whether the client must count as congested, even if its socket has room.
    ///
    /// - Parameter backlogCount: how many backlogs wait for the loop. They share ``entryBytesPerLoop`` equally.
    func isLong(among backlogCount: Int) -> Bool {
        let entryBytes = entries.count * MemoryLayout<Entry>.stride
        return waitingBytes > Self.threshold || entryBytes * backlogCount > Self.entryBytesPerLoop
    }

    /// Marks the output that was just added as a reply.
    func markLastAsReply() {
        guard keepsReplies, !isWriting, case .bytes(let bytes, let frames, _) = entries.last else { return }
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
    /// - Parameters:
    ///   - session: the connection's main session, or an additional session (``BranchID``).
    ///   - isShared: whether the notice is a message that is encoded once for many receivers. Ignored for a
    ///     branch, because each branch needs its own frame.
    /// - Returns: true if the caller must write the notice; false if it was added to the backlog, or if the connection
    ///   is closing.
    func admit(_ notice: Notice, for session: ConnectionID, isShared: Bool = false) -> Bool {
        guard stage == .open else { return false }
        switch notice {
        case .event(let item):
            // A session can outlive its socket. Do not encode messages that nobody can receive.
            guard transport != nil else { return false }
            // Rendering may read the whole payload, even if the result is short.
            loop.outputBudget.countRead(item.record.payloadCount)
            if isShared, session == self.connection { startBacklogIfLoopIsBusy() } else { chargeNotice() }
        case .gap, .cursor, .subscriptionEnded:
            // A loop can have far more branches than connections, so even one tiny notice for each can take seconds.
            if session != self.connection, transport != nil { chargeNotice() }
        default: break
        }
        guard isCongested || backlog != nil, let connection else { return true }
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
            addToBacklog(.notice(notice, session: session))
            if case .event(let item) = notice { loop.checkMemory(afterPostponing: item.record, for: connection) }
            return false
        case .presence, .presenceCount, .typing:
            if isCongested { unreadPresenceEvents += 1 }
            guard unreadPresenceEvents > Self.unreadPresenceLimit else { return true }
            close(code: 1008, "too slow: more than \(Self.unreadPresenceLimit) presence events are unread")
            return false
        default: return true
        }
    }

    /// Counts a notice that is encoded for this client alone towards the loop's ``OutputBudget``.
    private func chargeNotice() {
        loop.outputBudget.countNotice()
        loop.scheduleFlush()
        startBacklogIfLoopIsBusy()
    }

    /// Makes all further output wait in a backlog if the loop has used up its ``OutputBudget``. The caller must then
    /// add an entry, which schedules the backlog.
    @inline(__always)
    func startBacklogIfLoopIsBusy() {
        guard loop.outputBudget.isUsedUp, backlog == nil, !isOutputHeld, let connection else { return }
        backlog = Backlog()
        loop.directSender.disallow(connection)
        // Only a flush renews the budget.
        loop.scheduleFlush()
    }

    /// Adds output to the end of the backlog, so that it does not overtake the waiting messages.
    func addToBacklog(_ entry: Backlog.Entry) {
        guard let backlog else { return }
        backlog.entries.append(entry)
        backlog.waitingBytes += entry.byteCount(measuring: { $0.uncompressedSize })
        updateCongestion()
    }

    /// Schedules the next part of the backlog for writing.
    func resumeBacklog() {
        guard let backlog, !backlog.isScheduled else { return }
        backlog.isScheduled = true
        loop.backlogs.append(self)
    }

    /// Empties the backlog of a connection that is closing. Sends the replies in the backlog, but drops the published
    /// messages. The client can get those messages later by resuming from its cursor.
    func discardBacklog() {
        guard let connection else { return }
        // Newer messages for this client may be waiting in a batch that several connections share. Move them into the
        // backlog, so that they are dropped too. If the client received a newer message, its cursor would move past the
        // dropped messages, and it would never get those. This step can also start a backlog.
        self.backlog?.isWriting = false
        loop.excludeFromBatch(connection)
        guard let backlog else { return }
        let entries = backlog.entries
        // Empty the backlog, but do not set it to nil. Otherwise, the connection could get further messages.
        (backlog.entries, backlog.waitingBytes, backlog.isWriting) = ([], 0, true)
        for case .reply(let bytes, let frames) in entries { enqueue(bytes, frames: frames) }
    }

    /// Writes the next part of the backlog. Writes one entry even if `deadline` has passed.
    func writeBacklog(until deadline: NIODeadline) {
        guard let backlog, let connection, transport != nil else { return }
        loop.deferringEffects {
            loop.excludeFromBatch(connection)
            let end = loop.counters[.bytesSent] + Backlog.bytesPerTurn
            backlog.isWriting = true
            while stage == .open, transport != nil, loop.counters[.bytesSent] < end,
                let entry = backlog.entries.popFirst()
            {
                backlog.waitingBytes -= entry.byteCount(measuring: { $0.uncompressedSize })
                switch entry {
                case .notice(let notice, let session): loop.write(notice, to: session)
                case .parts(let parts): write(parts)
                case .buffers(let buffers, let sharedBytes): enqueue(buffers: buffers, sharedBytes: sharedBytes)
                case .bytes(let bytes, let frames, let isShared): enqueue(bytes, frames: frames, isShared: isShared)
                case .reply(let bytes, let frames): enqueue(bytes, frames: frames)
                }
                if NIODeadline.now() >= deadline { break }
            }
            backlog.isWriting = false
            // Send now, so that encrypting and copying count towards the time limit.
            if stage == .open, !outbound.queue.isEmpty { sendQueue() }
        }
        backlog.isScheduled = false
        if backlog.entries.isEmpty { self.backlog = nil }
        updateCongestion()
    }
}
