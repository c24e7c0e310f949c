import Model

/// Identifies an open consumer on its event loop. It is never reused.
package typealias ConsumerID = UInt64

/// Where an open consumer is in the cluster.
package struct ConsumerAddress: Hashable, Sendable {
    let origin: Origin
    let loop: Int
    let id: ConsumerID

    package init(origin: Origin, loop: Int, id: ConsumerID) { (self.origin, self.loop, self.id) = (origin, loop, id) }
}

/// A message between a consumer and the ``ConsumerDirectory`` on the same node. These messages never leave the node, so
/// they have no encoding.
package enum DirectoryMessage: Sendable {
    case open(ConsumerKey, OpenRequest)
    /// Stores the consumer's progress. Answered by `saved`. A consumer has one save in flight at a time.
    case save(ConsumerKey, ConsumerAddress, ConsumerSnapshot)
    /// Detaches the consumer from its connection. If the consumer is still being opened, cancels that attempt.
    ///
    /// The snapshot and `expiry` replace the consumer's stored values, unless they are nil.
    case close(ConsumerKey, ConsumerAddress, ConsumerSnapshot?, expiry: Duration?, keepsWill: Bool)
    /// Reports that the consumer's client has logged in again and now has different rights.
    case rightsChanged(ConsumerKey, ConsumerAddress, Principal)

    /// A reply to `open` that makes the event loop repeat the request with a different key. Usually, the reason is that
    /// the client lacks the rights for the consumer that it asked for (see ``ConsumerRights/separateKey(for:)``).
    case redirected(to: ConsumerKey, OpenRequest)
    /// The first reply to a successful `open`. The second reply is `saved`. Between the two, the directory records
    /// which connection now holds the consumer, and waits until that record is replicated.
    case granted(ConsumerID, generation: UInt64, resuming: ConsumerSnapshot?)
    /// Reports the result of `open` or `save`. On success, the consumer's record has been replicated and the `Refusal`
    /// is nil. On failure, the `Refusal` says why.
    case saved(ConsumerID, Refusal?)
    /// Tells a consumer not to save its state again until the given time. The consumer gets this message before the
    /// reply `saved`.
    case throttled(ConsumerID, until: MonotonicTime)
    /// Tells a consumer to close, because another connection has opened it.
    case evicted(ConsumerID)

    package struct OpenRequest: Sendable {
        let address: ConsumerAddress
        let account: String
        let isAdmin: Bool
        let resumes: Bool
        let expiry: Duration
        let will: StoredWill?
        /// The client's rights; nil for a group.
        let rights: ConsumerRights?

        package init(
            address: ConsumerAddress, account: String, isAdmin: Bool, resumes: Bool, expiry: Duration,
            will: StoredWill?, rights: ConsumerRights?
        ) {
            (self.address, self.account, self.isAdmin) = (address, account, isAdmin)
            (self.resumes, self.expiry, self.will, self.rights) = (resumes, expiry, will, rights)
        }
    }
}

/// A control message for coordinating durable consumers, within a node or between nodes.
package enum ConsumerMessage: Sendable {
    /// Asks a node's directory for its record of a consumer.
    case inquiry(ConsumerKey, Inquiry, to: Origin)
    /// Answers `inquiry`. If `isTaken` is true, the request is refused, for example because another node is opening the
    /// consumer. The node that asked must then neither open the consumer nor clean it up.
    case answer(ConsumerKey, number: UInt64, from: Origin, ConsumerRecord?, isTaken: Bool)
    /// Refuses an `inquiry`. Another connection is using the consumer, and the client that wants to open it lacks the
    /// rights to take it over.
    case denied(ConsumerKey, number: UInt64)
    /// Tells a consumer that it has joined the group, and that the group is running.
    case admitted(ConsumerID, group: ConsumerKey)
    /// Gives a message to a group member.
    case assigned(ConsumerID, group: ConsumerKey, Assignment, Record, isRedelivery: Bool)
    /// Reports that a member has completed a message, or cannot take it.
    case returned(Assignment, isCompleted: Bool)

    package struct Inquiry: Sendable {
        let origin: Origin
        package let number: UInt64
        /// When the sender of this inquiry began to open the consumer, according to its ``ClaimClock``; nil if the
        /// sender is not opening it. Two nodes may try to open the same consumer at once. If their clients have equal
        /// rights, the later attempt wins.
        let opensAt: WallTime?
        /// The rights of the client that is opening the consumer; nil if no client is opening it. Old nodes cannot
        /// decode this field, so it is also nil while the cluster has such a node.
        var rights: ConsumerRights?
    }

    /// The minimum wire format version that a node needs to decode the message.
    var needs: UInt8 {
        switch self {
        case .inquiry(_, let inquiry, _) where inquiry.rights != nil: WireVersions.consumerRights
        case .answer(_, _, _, let record?, _) where record.will?.topicVersion != nil: WireVersions.versionedWills
        case .answer(_, _, _, let record?, _) where record.will?.classes != nil: WireVersions.checkedWills
        case .answer(_, _, _, let record?, _) where record.rights != nil: WireVersions.consumerRights
        case .denied: WireVersions.consumerRights
        default: WireVersions.consumers
        }
    }

    /// Identifies a message that a group has given to a member.
    package struct Assignment: Sendable {
        let dispatcher: ConsumerAddress
        let delivery: PendingDelivery.ID
    }
}

extension Turn {
    /// Sends a message from the ``ConsumerDirectory`` to the event loop that runs the consumer at `address`.
    mutating func send(_ message: DirectoryMessage, to address: ConsumerAddress) {
        emit(.peerMessage(.directory(message), to: address.origin.node, loop: address.loop))
    }

    mutating func send(_ message: DirectoryMessage, toDirectoryOf origin: Origin) {
        emit(.peerMessage(.directory(message), to: origin.node, loop: ConsumerDirectory.loop))
    }

    mutating func send(_ message: ConsumerMessage, to address: ConsumerAddress, as traffic: ClientTraffic? = nil) {
        emit(.peerMessage(.consumer(message), to: address.origin.node, loop: address.loop, traffic: traffic))
    }

    mutating func send(_ message: ConsumerMessage, toDirectoryOf origin: Origin) {
        emit(.peerMessage(.consumer(message), to: origin.node, loop: ConsumerDirectory.loop))
    }
}

// MARK: Encoding

extension ConsumerMessage {
    func encode(into writer: inout ByteWriter) {
        switch self {
        case .inquiry(let key, let inquiry, let peer):
            writer.u8(inquiry.rights == nil ? 0 : 10)
            writer.consumerKey(key)
            writer.origin(inquiry.origin)
            writer.varint(inquiry.number)
            writer.optional(inquiry.opensAt) { $0.u64(UInt64(bitPattern: $1.milliseconds)) }
            writer.origin(peer)
            if let rights = inquiry.rights { writer.consumerRights(rights) }
        case .answer(let key, let number, let origin, let record, let isTaken):
            let kind: UInt8 =
                if record?.will?.classes != nil {
                    record?.will?.topicVersion != nil ? 14 : 13
                } else {
                    record?.rights != nil ? 11 : 1
                }
            writer.u8(kind)
            writer.consumerKey(key)
            writer.varint(number)
            writer.origin(origin)
            writer.optional(record) { $1.encode(into: &$0) }
            writer.flag(isTaken)
            if kind != 1 { writer.consumerRights(record?.rights) }
            record?.will?.encodeCheck(into: &writer)
        case .denied(let key, let number):
            writer.u8(12)
            writer.consumerKey(key)
            writer.varint(number)
        case .admitted(let id, let group):
            writer.u8(2)
            writer.varint(id)
            writer.consumerKey(group)
        case .assigned(let id, let group, let assignment, let record, let isRedelivery):
            writer.u8(3)
            writer.varint(id)
            writer.consumerKey(group)
            assignment.encode(into: &writer)
            writer.flag(isRedelivery)
            record.encode(into: &writer)
        case .returned(let assignment, let isCompleted):
            writer.u8(4)
            assignment.encode(into: &writer)
            writer.flag(isCompleted)
        }
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        let kind = try reader.u8()
        switch kind {
        case 0, 10:
            let (key, origin, number) = try (reader.consumerKey(), reader.origin(), reader.varint())
            let time = try reader.flag() ? WallTime(milliseconds: Int64(bitPattern: reader.u64())) : nil
            let peer = try reader.origin()
            let rights = kind == 10 ? try reader.consumerRights() : nil
            self = .inquiry(key, Inquiry(origin: origin, number: number, opensAt: time, rights: rights), to: peer)
        case 1, 11, 13, 14:
            let (key, number, origin) = try (reader.consumerKey(), reader.varint(), reader.origin())
            var record = try reader.flag() ? ConsumerRecord(from: &reader) : nil
            let isTaken = try reader.flag()
            if kind != 1 { record?.rights = try reader.consumerRights() }
            if kind >= 13 { record?.will?.classes = UserClasses(rawValue: try reader.u8()) }
            if kind == 14 { record?.will?.topicVersion = try TopicVersion.decode(from: &reader) }
            self = .answer(key, number: number, from: origin, record, isTaken: isTaken)
        case 12: self = try .denied(reader.consumerKey(), number: reader.varint())
        case 2: self = try .admitted(reader.varint(), group: reader.consumerKey())
        case 3:
            let (id, group, assignment) = try (reader.varint(), reader.consumerKey(), Assignment(from: &reader))
            let (isRedelivery, record) = try (reader.flag(), Record.decode(from: &reader))
            self = .assigned(id, group: group, assignment, record, isRedelivery: isRedelivery)
        case 4: self = try .returned(Assignment(from: &reader), isCompleted: reader.flag())
        default: throw .invalid("consumer message kind \(kind)")
        }
    }
}

extension ConsumerMessage.Assignment {
    fileprivate func encode(into writer: inout ByteWriter) {
        dispatcher.encode(into: &writer)
        writer.u16(delivery.number)
        writer.varint(delivery.serial)
    }

    fileprivate init(from reader: inout ByteReader) throws(FormatError) {
        dispatcher = try ConsumerAddress(from: &reader)
        delivery = try PendingDelivery.ID(number: reader.u16(), serial: reader.varint())
    }
}

extension ConsumerAddress {
    func encode(into writer: inout ByteWriter) {
        writer.origin(origin)
        writer.varint(UInt64(loop))
        writer.varint(id)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        (origin, loop, id) = try (reader.origin(), reader.count(upTo: ConnectionAddress.loopLimit), reader.varint())
    }
}
