import Model

/// The actions that the caller of ``Membership`` must perform. They are performed in order.
package enum MembershipEffect: Equatable, Sendable {
    /// Encrypt the packet and send it to the process identified by `boot`. If there is no session with that process
    /// yet, start a handshake with the address; the packet may then be dropped. The transport may lose, duplicate or
    /// reorder packets, but must prevent forgery.
    case send([UInt8], to: NodeID, boot: Boot, at: HostPort)
    /// Send one handshake message (hello) to the address. When the answer arrives, call
    /// ``Membership/helloAnswered(_:boot:at:at:into:)``, even if this node already had a session with the process that
    /// answered.
    case greet(HostPort)
    /// A member is new, has changed its state, or has restarted. `from` is nil for a new member.
    case changed(Member, from: MemberState?)
    /// This node was told to join the cluster through these addresses, but none of them has ever answered.
    case isolated([HostPort])
    /// Another process owns this node's id, so this process must exit. When the node restarts, it must report a start
    /// time that is later than the other process's.
    case conflict(NodeID, with: Run)
    /// An operator removed this node from the cluster. The node no longer takes part in the cluster. It must stop, and
    /// then start again as a new node.
    case removed
    /// A packet from an authenticated peer could not be decoded. It was ignored.
    case malformed(FormatError, from: NodeID)
}

/// Counters since the start of the process.
package struct MembershipCounters: Equatable, Sendable {
    package internal(set) var packetsSent: UInt64 = 0
    /// The size of the sent packets before encryption.
    package internal(set) var bytesSent: UInt64 = 0
    /// The number of packets received, including malformed ones.
    package internal(set) var packetsReceived: UInt64 = 0
    /// Packets that could not be decoded.
    package internal(set) var packetsMalformed: UInt64 = 0
    /// Probes that were started.
    package internal(set) var probes: UInt64 = 0
    /// Probes that were not answered in time.
    package internal(set) var probesFailed: UInt64 = 0
    /// How often this node marked a member as suspect (possibly dead). It does so when the member does not answer a
    /// probe, or when another node reports the member as suspect.
    package internal(set) var suspicions: UInt64 = 0
    /// How often this node declared a member dead, because a suspicion timed out.
    package internal(set) var deathsDeclared: UInt64 = 0
    /// How often this node refuted a false report about itself.
    package internal(set) var refutations: UInt64 = 0
    /// How often a process claimed the id of a member that was considered alive.
    package internal(set) var challenges: UInt64 = 0
    /// How many peer processes this node has refused. It refuses a process whose node id is already in use, or belongs
    /// to a node that was removed from the cluster.
    package internal(set) var processesRefused: UInt64 = 0
    /// How many times this process stalled and had to postpone its timers.
    package internal(set) var stalls: UInt64 = 0
    /// Members that were ignored because the list was full.
    package internal(set) var membersRefused: UInt64 = 0
}
