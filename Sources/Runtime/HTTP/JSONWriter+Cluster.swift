import JSON
import Model

extension JSONWriter {
    /// Writes the cluster's state as this node sees it. `withPositions` adds `vector`, `digest` and the lags.
    mutating func cluster(_ status: ClusterStatus, withPositions: Bool) {
        beginObject()
        key("cluster")
        string(status.identity.cluster)
        key("node")
        beginObject()
        key("id")
        string(status.identity.id.description)
        key("name")
        string(status.identity.name)
        endObject()
        key("members")
        beginArray()
        for member in status.members { self.member(member, withLag: withPositions) }
        endArray()
        if withPositions {
            key("vector")
            vector(status.vector)
            key("digest")
            string(hexadecimal(status.digest, digits: 16))
        }
        endObject()
    }

    /// Writes a member that was removed from the cluster.
    mutating func removal(_ removed: RemovedMember) {
        beginObject()
        key("id")
        string(removed.id.description)
        key("name")
        string(removed.name)
        key("members")
        unsigned(UInt64(removed.members))
        endObject()
    }

    private mutating func member(_ member: ClusterStatus.Member, withLag: Bool) {
        beginObject()
        key("id")
        string(member.id.description)
        key("name")
        string(member.name)
        key("state")
        string(member.state)
        key("incarnation")
        unsigned(member.incarnation)
        key("boot")
        text(member.boot?.description)
        key("gossip")
        text(member.gossip?.description)
        key("bus")
        text(member.bus?.description)
        key("listen")
        text(member.listen?.description)
        key("tlsListen")
        text(member.tlsListen?.description)
        key("lag")
        if withLag, let lag = member.lag { unsigned(lag) } else { null() }
        key("connected")
        bool(member.isConnected)
        key("wire")
        if let version = member.wireVersion { unsigned(UInt64(version)) } else { null() }
        endObject()
    }

    /// Writes a version vector, which says which records a node holds. The format is `{"node/epoch": {"slot":
    /// position}}`:
    ///
    /// - `node/epoch` identifies the process that wrote the records.
    /// - `slot` is a hash bucket of topics.
    /// - `position` is the number of the last record held.
    private mutating func vector(_ vector: VersionVector) {
        beginObject()
        for origin in vector.origins {
            key(origin.description)
            beginObject()
            for (index, position) in vector.positions(of: origin).enumerated() where position > 0 {
                key(index == Slot.count - 1 ? Slot.system.description : "\(index)")
                unsigned(position)
            }
            endObject()
        }
        endObject()
    }

    private mutating func text(_ value: String?) {
        if let value { string(value) } else { null() }
    }
}
