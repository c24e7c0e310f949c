import Broker
import Clustering
import Model

/// Purges the names of deleted topics, on an operator's request or when too many have accumulated.
extension Engine {
    /// The number of deleted topics that triggers an automatic purge. A purge replaces the names of deleted topics with
    /// short hashes. This many names use about 4 MB of memory.
    private static let deletedNameLimit = 10_000
    /// How long a purge request waits for the purge record to reach this node's disk.
    private static let purgeLimit: Duration = .seconds(10)

    package func forgetDeletedNames(user: String) async -> Result<Int, Refusal> {
        if let refusal = await refusalOfOldVersions(WireVersions.purges, "names of deleted topics can be forgotten") {
            return .failure(refusal)
        }
        if let reason = ledger.unavailableReason { return .failure(.unavailable(reason)) }
        logger.notice("the cluster forgets the names of deleted topics", metadata: ["user": "\(user)"])
        let now = settings.clock().wall
        let sequence: UInt64 = ledger.sequence(from: nil) { sequencer, batch in
            sequencer.purge(at: now, into: &batch)
            return sequencer.sequence
        }
        guard await awaitControl(Self.purgeLimit, { plane, _ in plane.replication.syncedThrough >= sequence }) else {
            return .failure(.unavailable("the purge is not on this node's disk yet: try again"))
        }
        return .success(ledger.read { $0.registry.forgottenCount })
    }

    /// Makes the cluster forget the names of deleted topics if too many have accumulated. This automatic purge happens
    /// only if all members are alive and run a version that supports purging. A purge that an operator requests does
    /// not wait for all members to be alive.
    func forgetManyDeletedNames() async {
        let isDue = ledger.read { !$0.registry.isPurged && $0.registry.deletedCount >= Self.deletedNameLimit }
        guard isDue, ledger.unavailableReason == nil else { return }
        let known = ledger.read { Set($0.registry.members.keys) }
        let canRead: Set<NodeID>
        do {
            canRead = try await control.inspect { plane, _ in
                Set(plane.members.filter { $0.state.isLiving && $0.wireVersion >= WireVersions.purges }.map(\.id))
            }
        } catch {
            return
        }
        guard known.isSubset(of: canRead) else { return }
        if case .failure(let refusal) = await forgetDeletedNames(user: "") {
            logger.info("the names of deleted topics are kept for now", metadata: ["reason": "\(refusal.sentence)"])
        }
    }
}
