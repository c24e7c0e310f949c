import Model

/// What this node knows about one member of the cluster, which may be the node itself.
///
/// Only `incarnation` and `state` change while the member's process is running. An encoded record is at most
/// ``maximumBytes`` long.
package struct Member: Hashable, Sendable {
    /// The permanent identity of the node.
    package let id: NodeID
    /// The name that operators gave to the node. At most ``maximumNameBytes`` of UTF-8.
    package let name: String
    /// The process that the record describes.
    package let run: Run
    /// The version of this member's state, starting at 0. The member raises it to override earlier reports about
    /// itself, for example to refute a suspicion that it has failed.
    package internal(set) var incarnation: UInt64
    /// The member's state, as far as this node knows.
    package internal(set) var state: MemberState
    /// The address for gossip (UDP).
    package let gossip: HostPort
    /// The address for replication between nodes (TCP).
    package let bus: HostPort
    /// The addresses for clients. At most ``maximumFronts``.
    package let fronts: [HostPort]
    /// The highest version of the node-to-node wire format that the process supports.
    package let wireVersion: UInt8

    /// The random id of the process. Encryption keys depend on this id, so they change when the node restarts.
    package var boot: Boot { run.boot }

    /// The maximum length of a name, in bytes of UTF-8.
    package static let maximumNameBytes = 64
    /// The maximum length of a host name, in bytes (RFC 1035 §2.3.4).
    package static let maximumHostBytes = 253
    /// The maximum number of client addresses of a member.
    package static let maximumFronts = 4
    /// The maximum size of an encoded record, in bytes. This ensures that every packet has room for a record.
    package static let maximumBytes = 512

    /// The sort key that decides which of two records about the same node is newer.
    var precedence: Precedence { Precedence(run: run, incarnation: incarnation, state: state) }

    /// Returns a copy of this record with the given state. Also replaces the incarnation, unless `incarnation` is nil.
    package func with(incarnation: UInt64? = nil, state: MemberState) -> Member {
        var copy = self
        copy.incarnation = incarnation ?? self.incarnation
        copy.state = state
        return copy
    }
}

/// One process of a node, identified by its start time and its random boot id.
///
/// Values are ordered by start time, then by boot id. After a restart, the new process therefore sorts later, and its
/// member record replaces the old one.
package struct Run: Hashable, Comparable, Sendable {
    /// When the process started, in milliseconds since 1970. This value increases with every restart of the node.
    package let epochMilliseconds: UInt64
    /// The random id of the process.
    package let boot: Boot

    package init(epochMilliseconds: UInt64, boot: Boot) {
        self.epochMilliseconds = epochMilliseconds
        self.boot = boot
    }

    package static func < (left: Run, right: Run) -> Bool {
        (left.epochMilliseconds, left.boot.high, left.boot.low) < (
            right.epochMilliseconds, right.boot.high, right.boot.low
        )
    }
}

/// Decides which of two member records about the same node is newer. Compares the process (``Run``) first, then the
/// incarnation number, then the state.
struct Precedence: Hashable, Comparable, Sendable {
    let run: Run
    let incarnation: UInt64
    let state: MemberState

    static func < (left: Precedence, right: Precedence) -> Bool {
        (left.run, left.incarnation, left.state.rawValue) < (right.run, right.incarnation, right.state.rawValue)
    }
}

/// The state of a member. If two records have the same process and incarnation, the state with the higher raw value
/// wins.
package enum MemberState: UInt8, CaseIterable, Sendable {
    /// The member is presumed to be running. It has not been suspected, or it has refuted the suspicion.
    case alive = 0
    /// The member did not answer a probe. It is declared dead unless it refutes the suspicion in time.
    case suspect = 1
    /// The member was suspected of having failed, and did not show in time that it is alive. It still belongs to the
    /// cluster.
    case dead = 2
    /// The member announced that it is shutting down. It is still a member, but is not probed.
    case away = 3
    /// An operator removed the node from the cluster.
    case left = 4

    /// Whether the process is considered running. Such members are probed and receive gossip.
    package var isLiving: Bool { self == .alive || self == .suspect }
}

/// This node's own record at startup.
package struct LocalMember: Sendable {
    /// The record that the node starts with. Its status is alive, and its incarnation number is 0.
    package let member: Member

    /// Creates the member record that describes this node to the cluster.
    ///
    /// - Throws: ``FormatError/invalid(_:)`` if a field exceeds its limit, or if an address has port 0. The error names
    ///   the field. The limits are ``Member/maximumNameBytes``, ``Member/maximumHostBytes``, ``Member/maximumFronts``
    ///   and ``Member/maximumBytes``.
    package init(
        id: NodeID, name: String, boot: Boot, epochMilliseconds: UInt64,
        gossip: HostPort, bus: HostPort, fronts: [HostPort], wireVersion: UInt8
    ) throws(FormatError) {
        let member = Member(
            id: id, name: name, run: Run(epochMilliseconds: epochMilliseconds, boot: boot), incarnation: 0,
            state: .alive,
            gossip: gossip, bus: bus, fronts: fronts, wireVersion: wireVersion)
        var writer = ByteWriter()
        member.write(to: &writer)
        var reader = ByteReader(writer.bytes)
        _ = try Member(reading: &reader)
        self.member = member
    }
}
