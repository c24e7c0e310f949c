import Broker
import Model

extension ClusterSummary {
    /// Extracts the part of the cluster's status that clients may see.
    init(_ status: ClusterStatus) {
        self.init(
            node: status.identity.name, cluster: status.identity.cluster,
            digest: hexadecimal(status.digest, digits: 16),
            members: status.members.map { member in
                Member(
                    id: member.id.description, name: member.name, state: member.state, incarnation: member.incarnation,
                    listen: member.listen?.description, lag: member.lag, isConnected: member.isConnected)
            })
    }
}
