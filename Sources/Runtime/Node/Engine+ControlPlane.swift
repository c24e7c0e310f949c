import Clustering
import Journal
import Model

/// Executes the requests that the control plane makes, such as reading the log or notifying the event loops.
extension Engine: ControlPlaneHost {
    package func read(_ read: JournalRead, reply: @escaping @Sendable (JournalChunk?) -> Void) {
        log.scan(read) { [logger] result in
            switch result {
            case .success(let chunk): reply(chunk)
            case .failure(let error):
                logger.error("the log could not be read to send records to a peer", metadata: ["error": "\(error)"])
                reply(nil)
            }
        }
    }

    package func readRing(_ read: RingRead, reply: @escaping @Sendable (RingChunk) -> Void) {
        log.ring(read, reply: reply)
    }

    package func removeMembers(_ nodes: Set<NodeID>) {
        membership.update { membership, now, effects in membership.remove(nodes, at: now, into: &effects) }
    }

    package func restore(_ records: [Record]) { log.repair(records) }

    package func resolve(_ run: AbsentRange, _ outcome: RepairOutcome) { log.resolve(run, outcome) }

    package func reportReplicated(through sequence: UInt64) { loops.reportReplicated(through: sequence) }

    package func reportPresence(_ events: [PresenceEvent]) { loops.reportPresence(events) }

    package func reportPeers(_ peers: LivingPeers) { loops.reportPeers(peers) }

    package func reportLowestWireVersion(_ version: UInt8) {
        ledger.lowestWireVersion.store(version, ordering: .relaxed)
    }

    package func reportPeerShortage(_ severity: ShortageSeverity?) { ledger.setPeerShortage(severity) }

    package func reportConflict() {
        notify(
            .failed(
                "another running process has this node's id \(identity.id), and the cluster rejects this one: a copy of a "
                    + "data directory must not run at the same time as the original. Stop the other process first, or "
                    + "start with an empty directory"))
    }

    package func reportRemoval() {
        // This node was removed from the cluster. Record that in the node's own log. At its next start, the node finds
        // the record and moves its old data into a subfolder.
        if ledger.read({ $0.registry.departed[identity.id] }) == nil {
            _ = record(DepartureRecord(node: identity.id, name: settings.name, user: ""))
        }
        notify(.removed)
    }
}
