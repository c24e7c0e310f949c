import Broker
import Journal
import Logging
import Model
import Synchronization

/// Records the actions of users in the topic `$audit`.
///
/// Recording does not wait for the disk, and an action never fails because it could not be recorded.
package final class AuditLog: Sendable {
    /// Entries are kept for 90 days, up to a total of 256 MiB. That size is enough for about 800,000 actions.
    static let retention = Retention(bytes: 256 << 20, seconds: 90 * 86_400)
    /// The user name that owns `$audit` and publishes its entries. No real user can have this name.
    private static let publisher = "$audit"

    private let ledger: SharedLedger
    private let node: String
    private let clock: @Sendable () -> WallTime
    private let logger: Logger
    private let quota = Mutex(AuditQuota())
    private let early = Mutex<EarlyEntries?>(nil)

    /// Copies of the first entries that this node wrote after it created the topic `$audit`.
    ///
    /// A node that has just joined may not know yet that the cluster has deleted `$audit`. It creates the topic and
    /// writes entries to it. Then it learns of the deletion and deletes its own topic too. The copies let it write
    /// those entries again.
    private struct EarlyEntries {
        static let countLimit = 1_000
        static let timeLimit: Duration = .seconds(600)

        let generation: UInt32
        let begin: WallTime
        var drafts: [Draft] = []
    }

    package init(ledger: SharedLedger, node: String, clock: @escaping @Sendable () -> WallTime, logger: Logger) {
        self.ledger = ledger
        self.node = node
        self.clock = clock
        self.logger = logger
    }

    package func record(_ entry: AuditEntry) {
        let now = clock()
        let text = entry.text(at: now, node: node)
        // The audit quota limits how many entries a client can cause. It does not apply to the node's own entries, such
        // as those about changed users and roles.
        let isRecorded =
            entry.address == nil
            || quota.withLock { $0.admits(entry.action.kind, bytes: text.count, by: entry.user, at: now) }
        if isRecorded { write(entry, text, at: now) }
    }

    /// Does the periodic work of the audit log. Call it once per second. There are two tasks:
    ///
    /// - Write summaries to the topic `$audit`. When a user exceeds the audit quota, the user's further actions are
    ///   only counted. A summary reports that count.
    /// - If `$audit` was deleted soon after this node created it, write the lost entries again. See `EarlyEntries`.
    ///
    /// - Parameter isLast: whether the node is stopping.
    package func update(isLast: Bool = false) {
        let now = clock()
        for (user, action) in quota.withLock({ $0.drainSummaries(at: now, isLast: isLast) }) {
            let entry = AuditEntry(action, by: user, from: nil)
            write(entry, entry.text(at: now, node: node), at: now)
        }
        early.withLock { repeatLost(&$0, at: now) }
    }

    private func write(_ entry: AuditEntry, _ text: [UInt8], at now: WallTime) {
        if let reason = ledger.unavailableReason { return report(entry, reason) }
        let draft = Draft(
            topic: .audit, event: entry.action.kind.rawValue, key: nil, publisher: Self.publisher, source: "",
            messageID: nil, timeToLive: nil, payload: text, isAwaited: false)
        let result = early.withLock { early in
            repeatLost(&early, at: now)
            return publish(draft, &early, at: now)
        }
        if case .failure(let refusal) = result { report(entry, Refusal(refusal, .audit).sentence) }
    }

    /// Publishes an entry. Creates the topic if it does not exist.
    private func publish(
        _ draft: Draft, _ early: inout EarlyEntries?, at now: WallTime
    ) -> Result<Receipt, SequencerRefusal> {
        let (result, isNew) = ledger.sequence(from: nil) { sequencer, batch in
            let isNew = sequencer.registry.topic(.audit) == nil
            if isNew {
                // Only a user's roles should decide whether the user may read the audit log. But the topic's settings
                // are checked too, so they must allow everybody to read.
                let settings = TopicSettings(
                    retention: Self.retention,
                    permission: PermissionMask(guest: [.peek, .read], owner: .all, group: [.peek, .read]))
                _ = sequencer.create(
                    .audit, kind: .stream, durability: .disk, owner: Self.publisher, groups: [], settings: settings,
                    at: now, into: &batch)
            }
            return (sequencer.publish(draft, at: now, into: &batch), isNew)
        }
        guard case .success(let receipt) = result else { return result }
        if isNew { early = EarlyEntries(generation: receipt.partition.generation, begin: now) }
        if early.map({ $0.drafts.count < EarlyEntries.countLimit }) == true { early!.drafts.append(draft) }
        return result
    }

    /// Writes the audit entries in `early` again if they were lost because the topic `$audit` was deleted (see
    /// ``EarlyEntries``). If the topic still exists after 10 minutes, discards `early`.
    private func repeatLost(_ early: inout EarlyEntries?, at now: WallTime) {
        guard let entries = early else { return }
        if ledger.read({ $0.registry.ended(.audit) }) >= entries.generation {
            early = nil
            for draft in entries.drafts { _ = publish(draft, &early, at: now) }
        } else if now - entries.begin >= EarlyEntries.timeLimit {
            early = nil
        }
    }

    /// Writes an action to the node's diagnostic log, because it could not be recorded in `$audit`.
    private func report(_ entry: AuditEntry, _ reason: String) {
        logger.warning(
            "an action could not be recorded in $audit",
            metadata: [
                "action": "\(entry.action.kind.rawValue)", "object": "\(entry.action.object)", "user": "\(entry.user)",
                "address": "\(entry.address?.description ?? "")", "outcome": "\(entry.action.refusal?.code ?? "done")",
                "reason": "\(reason)",
            ])
    }
}
