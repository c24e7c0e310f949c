import Model

/// The members of the queue groups for which one event loop is responsible. A member can be connected to any node.
package struct GroupMembers {
    private let home: NodeID
    private var balancers: [GroupKey: LoadBalancer<GroupMember>] = [:]
    /// The groups that have members, by topic.
    private var keysOfTopics: [TopicName: Set<GroupKey>] = [:]
    /// The group of each announced member.
    private var groups: [PresenceKey: GroupKey] = [:]

    /// - Parameter home: this node. Group members connected to it are preferred.
    package init(home: NodeID) { self.home = home }

    /// The members of a group; nil if it has none.
    subscript(key: GroupKey) -> LoadBalancer<GroupMember>? { balancers[key] }

    /// The topic's non-empty groups, sorted.
    func keys(of topic: TopicName) -> [GroupKey] { keysOfTopics[topic]?.sorted() ?? [] }

    func group(of announcement: PresenceKey) -> GroupKey? { groups[announcement] }

    mutating func insert(_ member: GroupMember, of key: GroupKey, announcedAs announcement: PresenceKey) {
        groups[announcement] = key
        balancers[key, default: LoadBalancer(home: home)].insert(member)
        keysOfTopics[key.topic, default: []].insert(key)
    }

    /// Removes the member that was inserted with the key `announcement`.
    ///
    /// - Returns: the member's group; nil if there is no such member.
    mutating func remove(_ announcement: PresenceKey) -> GroupKey? {
        guard let key = groups.removeValue(forKey: announcement) else { return nil }
        balancers[key]?.remove(announcement.connection)
        guard balancers[key]?.isEmpty == true else { return key }
        balancers[key] = nil
        keysOfTopics[key.topic]?.remove(key)
        keysOfTopics[key.topic]?.shrinkIfSparse()
        if keysOfTopics[key.topic]?.isEmpty == true { keysOfTopics[key.topic] = nil }
        return key
    }

    mutating func setAckTimeout(_ timeout: Duration, of session: String, in key: GroupKey) {
        balancers[key]?.edit(session) { $0.ackTimeout = timeout }
    }
}

/// A member of a group, on any node.
struct GroupMember: ThrottledAssignee {
    let address: ConnectionAddress
    let account: GroupBudget.Account
    /// How long the member has to acknowledge a message.
    var ackTimeout: Duration
    /// The delivery numbers of the member's in-flight messages.
    var inFlight: Set<UInt64> = []
    var bytes = 0
    var throttledWindow = Int.max

    var load: Int { inFlight.count }

    var isUnavailable: Bool { load >= throttledWindow }

    init(address: ConnectionAddress, user: String, ackTimeout: Duration) {
        self.address = address
        account = GroupBudget.Account(user: user)
        self.ackTimeout = ackTimeout
    }
}

/// What a node announces about a group member to the other nodes.
struct GroupMemberAnnouncement {
    let key: GroupKey
    let address: ConnectionAddress
    let ackTimeout: Duration

    init(key: GroupKey, address: ConnectionAddress, ackTimeout: Duration) {
        self.key = key
        self.address = address
        self.ackTimeout = ackTimeout
    }

    /// Decodes a group member from a presence event; nil if the event does not describe one.
    init?(_ event: PresenceEvent) {
        var reader = ByteReader(event.entry.state)
        do throws(FormatError) {
            let (loop, connection) = (try reader.count(upTo: ConnectionAddress.loopLimit), try reader.connection())
            address = ConnectionAddress(
                node: event.nodeID, loop: loop, connection: connection, session: event.key.connection)
            let flags = try reader.u8()
            guard flags <= 1 else { return nil }
            ackTimeout = .milliseconds(try reader.count(upTo: Int(Int32.max)))
            key = GroupKey(topic: event.key.scope.topic, name: try reader.string(), acknowledges: flags == 1)
            try reader.requireEnd()
        } catch {
            return nil
        }
    }

    var encoded: [UInt8] {
        var writer = ByteWriter(reservingCapacity: 32)
        writer.varint(UInt64(address.loop))
        writer.connection(address.connection)
        writer.u8(key.acknowledges ? 1 : 0)
        writer.varint(UInt64(clamping: ackTimeout.milliseconds))
        writer.string(key.name)
        return writer.bytes
    }
}
