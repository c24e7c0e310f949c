import Model

/// Identifies a queue group of a topic. Each message goes to one member of the group.
///
/// A group either uses acknowledgements or does not. If two members give the same group name but only one of them asks
/// for acknowledgements, they are in different groups.
package struct GroupKey: Hashable, Comparable, Sendable {
    package let topic: TopicName
    /// The name in Unicode Normalization Form C. Keys compare its bytes, because Swift would normalize it for each
    /// hash and comparison.
    package let name: String
    private let nameHash: UInt32
    package let acknowledges: Bool

    package init(topic: TopicName, name: String, acknowledges: Bool) {
        self.init(topic, Command.GroupOptions(name: name, acknowledges: acknowledges))
    }

    init(_ topic: TopicName, _ options: Command.GroupOptions) {
        // A topic from an older release can have a spelling that grows when it is normalized. A group's record is valid
        // only if the name leaves room for the dead-letter prefix.
        let normalized = topic.composedIfValid
        self.topic = normalized.text.utf8.count <= TopicName.maximumLengthWithDeadLetters ? normalized : topic
        name = options.name
        acknowledges = options.acknowledges
        var (text, hasher) = (options.name, Hasher())
        text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
        nameHash = UInt32(truncatingIfNeeded: hasher.finalize())
    }

    /// A 64-bit FNV-1a hash of `topic`, `acknowledges` and `name`. The hash is the same on all nodes.
    ///
    /// It uses the normalized names, so that equal keys always have the same hash.
    var hash64: UInt64 {
        var hash: UInt64 = 0xCBF2_9CE4_8422_2325
        func combine(_ byte: UInt8) { hash = (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01B3 }
        for byte in topic.composed.text.utf8 { combine(byte) }
        combine(acknowledges ? 1 : 0)
        for byte in name.utf8 { combine(byte) }
        return hash
    }

    /// The index of the event loop that dispatches the group's messages, on a node with `loops` event loops.
    package func loop(of loops: Int) -> Int { Int(hash64 % UInt64(max(1, loops))) }

    /// Scores `node` as a successor to `origin`, a process that has stopped. This queue group may still need messages
    /// that were published on `origin`. The live node with the highest score dispatches those messages (rendezvous
    /// hashing).
    func weight(of node: NodeID, for origin: Origin) -> UInt64 {
        // Mix the bits as in the last step of SplitMix64. If one input bit changes, about half of the result's bits
        // change.
        var mixed = hash64 ^ node.rawValue &* 0x9E37_79B9_7F4A_7C15 ^ origin.node.rawValue ^ origin.epoch.rawValue << 1
        mixed = (mixed ^ mixed >> 30) &* 0xBF58_476D_1CE4_E5B9
        mixed = (mixed ^ mixed >> 27) &* 0x94D0_49BB_1331_11EB
        return mixed ^ mixed >> 31
    }

    package func hash(into hasher: inout Hasher) {
        hasher.combine(topic)
        hasher.combine(nameHash)
        hasher.combine(acknowledges)
    }

    package static func == (left: GroupKey, right: GroupKey) -> Bool {
        left.acknowledges == right.acknowledges && left.hasSameName(as: right) && left.topic == right.topic
    }

    private func hasSameName(as other: GroupKey) -> Bool {
        nameHash == other.nameHash && name.hasSameBytes(as: other.name)
    }

    package static func < (left: GroupKey, right: GroupKey) -> Bool {
        guard left.topic == right.topic else { return left.topic < right.topic }
        if left.hasSameName(as: right) { return !left.acknowledges && right.acknowledges }
        return left.name.bytesPrecede(right.name)
    }
}

/// Identifies a message that was dispatched to a group member. The dispatching event loop assigns the number.
package struct DeliveryID: Hashable, Sendable {
    package let origin: Origin
    package let loop: Int
    package let number: UInt64

    package init(origin: Origin, loop: Int, number: UInt64) {
        self.origin = origin
        self.loop = loop
        self.number = number
    }
}

/// A message that is sent to one member of a group.
package struct GroupDelivery: Sendable {
    package let id: DeliveryID
    package let connection: ConnectionID
    package let session: String
    package let key: GroupKey
    /// The number of this attempt, starting at 1.
    package let attempt: Int
    package let item: Sequenced

    package init(
        id: DeliveryID, connection: ConnectionID, session: String, key: GroupKey, attempt: Int, item: Sequenced
    ) {
        self.id = id
        self.connection = connection
        self.session = session
        self.key = key
        self.attempt = attempt
        self.item = item
    }
}

/// A message that a client receives as a member of a group.
package struct DeliveryNotice: Sendable {
    package let item: Sequenced
    package let group: String
    package let attempt: Int
    /// The number that this connection uses to acknowledge the message; nil if no acknowledgement is needed. The number
    /// is valid only on this connection.
    package let acknowledgementID: UInt64?

    package init(item: Sequenced, group: String, attempt: Int, acknowledgementID: UInt64?) {
        self.item = item
        self.group = group
        self.attempt = attempt
        self.acknowledgementID = acknowledgementID
    }
}
