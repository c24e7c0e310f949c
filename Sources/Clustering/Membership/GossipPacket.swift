import Model

/// A packet of the gossip protocol, before it is encrypted.
///
///     version u8 · kind u8 · sender: epoch u64, boot 16 bytes, incarnation varint, state u8
///     fields of the kind · reserved (ping and acknowledgement: bytes with a varint length, currently none)
///     count u8 · that many updates
///
/// A packet is at most ``maximumBytes`` long, so even the encrypted packet fits into one datagram on any network.
package struct GossipPacket: Equatable, Sendable {
    /// The sending process and its state. Receivers use this field to update their record of the sender.
    package let sender: Sender
    /// What the packet requests or answers.
    package let body: Body
    /// Changed member records.
    package var updates: [MemberUpdate] = []

    /// The process that sends a packet, and its state.
    package struct Sender: Equatable, Sendable {
        package let run: Run
        package let incarnation: UInt64
        /// The sender's state: `alive`, `away` or `left`.
        package let state: MemberState
    }

    /// The kinds of packets.
    package enum Body: Equatable, Sendable {
        /// Asks the receiver to reply with an acknowledgement that carries the same number.
        case ping(UInt32)
        /// Answers a ping or a ping request, and repeats its number.
        case acknowledgement(UInt32)
        /// Reports that the target of a ping request has not answered yet.
        case nack(UInt32)
        /// Asks the receiver to ping `target` on the sender's behalf. `boot` identifies the target's process.
        case pingRequest(UInt32, target: NodeID, boot: Boot)
        /// Contains only member updates.
        case gossip
        /// The sender's member list or a part of it. If `wantsReply`, the receiver answers with its own list.
        case sync(wantsReply: Bool)
        /// Tells a process that its node id is already in use by the process `owner`.
        case refused(Run, owner: Run)
        /// Tells the receiver that it has been removed from the cluster. The `Run` identifies the receiver's process.
        case removed(Run)
    }

    /// The only version that is written and accepted.
    package static let version: UInt8 = 1
    /// The maximum size of a packet, in bytes.
    package static let maximumBytes = 1_200
    /// The maximum length of the `reserved` field in a ping or an acknowledgement, in bytes. The field's content is
    /// ignored.
    package static let maximumReservedBytes = 520
    /// The highest valid incarnation number. A packet with a higher number is malformed.
    package static let maximumIncarnation: UInt64 = 1 << 48
}

/// A member record as it is sent to others.
package struct MemberUpdate: Equatable, Sendable {
    package var member: Member
    /// The other members that suspect `member` of having failed, at most ``maximumAccusers``. Used only if the state of
    /// `member` is `suspect`.
    package var accusers: [NodeID] = []

    /// The maximum number of accusers in one update. An accuser is a member that suspects another member of having
    /// failed. Additional accusers shorten the time until the suspect is declared dead. See
    /// ``MembershipSettings/suspicionConfirmations``.
    package static let maximumAccusers = 4
}

/// The destination of a packet: one specific process of a node, and the gossip address of that process.
package struct ProcessAddress: Equatable, Sendable {
    package let node: NodeID
    package let boot: Boot
    package let hostPort: HostPort

    package init(node: NodeID, boot: Boot, hostPort: HostPort) {
        self.node = node
        self.boot = boot
        self.hostPort = hostPort
    }
}

extension Member {
    package var address: ProcessAddress { ProcessAddress(node: id, boot: boot, hostPort: gossip) }
}
