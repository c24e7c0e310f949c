import Model

/// Encodes the progress of closing consumers, and then releases them at the directory.
///
/// A small consumer is released at once. Larger ones are encoded one after another, in rounds with a shared limit.
/// Consumers for which a client waits go first: another node waits only a few seconds, and then resumes the consumer
/// from its last saved state (see ``ConsumerClaim``).
final class FinalSaves {
    /// What the directory needs to know about a closing consumer, apart from its progress.
    struct Release {
        let key: ConsumerKey
        let address: ConsumerAddress
        /// See ``ConsumerCommand/close(expiry:keepsWill:)``.
        let expiry: Duration?
        let keepsWill: Bool
    }

    private struct Save {
        let release: Release
        let hasUnsavedMessage: Bool
        var encoder: ProgressEncoder
    }

    private let context: ShardContext
    /// The saves that are not finished. Each is either in `queue` or in `awaited`.
    private var saves: [ConsumerID: Save] = [:]
    private var queue = ArrivalList<ConsumerID>()
    /// The saves for which a client waits.
    private var awaited = ArrivalList<ConsumerID>()
    private var isScheduled = false

    init(context: ShardContext) { self.context = context }

    var isEmpty: Bool { saves.isEmpty }

    /// Saves an open, durable consumer for the last time, and releases it. The caller may clear the consumer at once.
    func save(_ consumer: Consumer, then release: Release, _ turn: inout Turn) {
        var save = Save(
            release: release, hasUnsavedMessage: consumer.window.hasUnsavedEnqueued,
            encoder: ProgressEncoder(consumer, isFinal: true))
        runStep(of: &save, &turn)
        if saves[consumer.id] != nil { queue.append(consumer.id) }
        scheduleRound(&turn)
    }

    /// Notes that a client waits for a consumer. Does nothing unless the consumer's save is unfinished.
    func prioritize(_ id: ConsumerID) {
        if queue.remove(id) { awaited.append(id) }
    }

    /// Releases a consumer now.
    ///
    /// - Parameter snapshot: nil if the directory must keep the last saved state.
    func send(_ release: Release, with snapshot: ConsumerSnapshot?, _ turn: inout Turn) {
        turn.send(
            .close(release.key, release.address, snapshot, expiry: release.expiry, keepsWill: release.keepsWill),
            toDirectoryOf: context.location.origin)
    }

    func roundIsDue(_ turn: inout Turn) {
        isScheduled = false
        var budget = context.settings.cleanup.feedsPerRound
        while budget > 0, let id = awaited.first ?? queue.first, var save = saves.removeValue(forKey: id) {
            budget -= runStep(of: &save, &turn)
            guard saves[id] == nil else { continue }
            awaited.remove(id)
            queue.remove(id)
        }
        saves.shrinkIfSparse()
        scheduleRound(&turn)
    }

    private func scheduleRound(_ turn: inout Turn) {
        guard !saves.isEmpty, !isScheduled else { return }
        isScheduled = true
        turn.schedule(.finalSaves, at: turn.now.monotonic + TopicWork.pause)
    }

    /// Continues a save, and keeps it if it is not finished. Returns how many subscriptions and cursors it encoded.
    @discardableResult private func runStep(of save: inout Save, _ turn: inout Turn) -> Int {
        let count: Int = save.encoder.encode(upTo: context.settings.topics.perTurn)
        if var snapshot = save.encoder.snapshot {
            snapshot.hasUnsavedMessage = save.hasUnsavedMessage
            send(save.release, with: isKept(snapshot) ? snapshot : nil, &turn)
        } else {
            saves[save.release.address.id] = save
        }
        return count
    }

    /// Whether to send a final snapshot to the directory.
    ///
    /// Thousands of consumers can close at once, and their snapshots wait in the directory's queue. So a large snapshot
    /// is dropped if the node has no memory for it. The last saved state has every confirmed subscription, and its
    /// cursors lead to all later messages, except for those from an `enqueue` command.
    private func isKept(_ snapshot: ConsumerSnapshot) -> Bool {
        let size = snapshot.progress.count
        return size <= ConsumerLimits.smallBytes || context.hasMemory(size) || snapshot.hasUnsavedMessage
    }
}
