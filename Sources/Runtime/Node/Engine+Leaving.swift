import Broker
import Clustering
import Model

extension Engine {
    /// How long a leaving node waits for the other members to copy its data. On timeout, the node remains a member.
    static let handOverTimeout: Duration = .seconds(60)
    /// How long the other members may take to confirm that this node has left.
    private static let departureTimeout: Duration = .seconds(10)

    /// Returns the reason why this node cannot leave the cluster now; nil if it can.
    func refusalToLeave() async -> Refusal? {
        let others = await clusterStatus().members.filter { $0.id != identity.id && $0.state != "left" }
        guard !others.isEmpty else {
            return .memberNeeded("this node is the only member: no other node can take over its data")
        }
        guard others.contains(where: { $0.state == "alive" && $0.isConnected }) else {
            return .memberNeeded("no other member is alive and connected: no other node can take over its data")
        }
        if let reason = ledger.unavailableReason { return .unavailable(reason) }
        return await refusalOfOldVersions()
    }

    /// Prepares this node to leave the cluster. It stops accepting messages, and waits until every live member has a
    /// copy of its data. Returns an error on timeout.
    func handOver() async -> Refusal? {
        ledger.setClosed("this node is leaving the cluster: use another one")
        control.post(.leaving)
        guard await awaitControl(Self.handOverTimeout, { plane, now in plane.isHandedOver(at: now) }) else {
            return .unavailable(
                "the other members do not have all data of this node yet: see roost cluster, and try again")
        }
        return nil
    }

    /// Accepts messages again after ``handOver()`` failed.
    func cancelHandOver() {
        control.post(.staying)
        ledger.setClosed(nil)
    }

    /// Writes this node's departure to the registry, and waits until another member confirms the departure.
    func recordDeparture(user: String) async -> Result<RemovedMember, Refusal> {
        let sequence = record(DepartureRecord(node: identity.id, name: identity.name, user: user))
        let isKept = await awaitControl(Self.departureTimeout) { plane, now in
            plane.replication.syncedThrough >= sequence && (plane.isReleased || plane.isHandedOver(at: now))
        }
        membership.update { membership, now, effects in membership.leave(at: now, into: &effects) }
        guard isKept else {
            let sentence =
                "this node has left, but no other member has confirmed it in time: on another node, run roost cluster forget"
            return .failure(.unavailable("\(sentence) \(identity.id)"))
        }
        return .success(
            RemovedMember(id: identity.id, name: identity.name, members: ledger.read { $0.registry.members.count }))
    }
}

extension ControlPlane {
    /// Whether every record on this node's disk is also on the disk of every live member.
    func isHandedOver(at now: MonotonicTime) -> Bool {
        let others = members.filter { $0.id != membership.local.id && $0.state.isLiving }
        return !others.isEmpty
            && others.allSatisfy { member in
                guard let lane = replication.lag(of: member.id, at: now) else { return false }
                return lane.isConnected && lane.lag == 0 && lane.unreceivedBytes == 0 && lane.holdsTheSame
            }
    }
}
