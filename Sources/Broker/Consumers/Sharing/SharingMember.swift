import Model

/// A member of a consumer group, as it is announced to all nodes.
struct SharingMember {
    let group: ConsumerKey
    let address: ConsumerAddress
    /// The maximum number of unacknowledged messages that the member may have from this group.
    let window: Int
    let ackTimeout: Duration
    /// The member's permissions. The dispatcher checks them, because the group's filter can match topics that this
    /// member may not consume.
    let principal: Principal
    /// When the member joined the group. This time is copied from the member's presence entry.
    var since = WallTime(milliseconds: 0)
    /// A hash of ``principal``, computed when the member is decoded. Members with the same hash are allowed to consume
    /// the same topics.
    var rights = 0
    /// How many steps of ``Turn/groupBudget`` it takes to check ``principal``. Long lists of rights take more.
    var checkSteps = 1

    /// The member's properties as bytes. Other nodes receive these bytes in the `state` field of the member's presence
    /// entry.
    var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.consumerKey(group)
        address.encode(into: &writer)
        writer.varint(UInt64(window))
        writer.duration(ackTimeout)
        for names in [principal.groups, principal.roles] { writer.list(names) { $0.string($1) } }
        writer.optional(principal.narrowing) { writer, claim in
            for filters in [claim.read, claim.write, claim.consume] { writer.list(filters) { $0.string($1.text) } }
        }
        return writer.bytes
    }
}

extension SharingMember {
    /// Decodes a group member from a presence event; nil if the event does not describe one.
    init?(_ event: PresenceEvent) {
        var reader = ByteReader(event.entry.state)
        func names() throws -> [String] { try reader.listIndices().map { _ in try reader.string() } }
        func filters() throws -> [TopicFilter] { try reader.listIndices().map { _ in try reader.topicFilter() } }
        do {
            try self.init(
                group: reader.consumerKey(), address: ConsumerAddress(from: &reader),
                window: reader.count(upTo: ConsumerLimits.window), ackTimeout: reader.duration(),
                principal: Principal(
                    user: event.entry.user, groups: names(), roles: names(),
                    narrowing: reader.flag()
                        ? TopicNarrowing(read: filters(), write: filters(), manage: [], consume: filters()) : nil),
                since: event.entry.since)
        } catch {
            return nil
        }
        guard group.isGroup else { return nil }
        let claim = principal.narrowing.map { [$0.read, $0.write, $0.consume] } ?? []
        rights = ([[principal.user], principal.groups, principal.roles] + claim.map { $0.map(\.text) }).hashValue
        checkSteps = 1 + event.entry.state.count / 128
    }
}
