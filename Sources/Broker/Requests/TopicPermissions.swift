import Model

/// Identifies the permissions of a topic. If two event loops have the same `TopicPermissions` for a topic, they agree
/// on every user's rights.
package struct TopicPermissions: Equatable, Sendable {
    package let generation: UInt32
    /// When and where the topic was created. A topic's owner and groups are fixed at creation, so equal stamps imply
    /// the same owner and groups.
    private let creation: Stamp
    private let mask: PermissionMask

    package init(generation: UInt32, creation: Stamp, mask: PermissionMask) {
        self.generation = generation
        self.creation = creation
        self.mask = mask
    }

    package init(of topic: TopicDefinition) {
        self.init(
            generation: topic.generation, creation: Stamp(time: topic.created, origin: topic.creator),
            mask: topic.settings.permission)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        let (generation, creation) = (try reader.u32(), try Stamp.decode(from: &reader))
        guard let mask = PermissionMask(rawValue: try reader.u32()) else { throw .invalid("permission mask") }
        self.init(generation: generation, creation: creation, mask: mask)
    }

    func encode(into writer: inout ByteWriter) {
        writer.u32(generation)
        creation.encode(into: &writer)
        writer.u32(mask.rawValue)
    }
}
