import Model

// Splits long lists into several items, because the size of a frame is limited. Each part is a valid item by itself, so
// peers with any supported version understand it.
extension LaneItem {
    /// The approximate size of each part of a long list, in bytes. Lists that the peer cannot reassemble use
    /// ``wholeBytes`` instead.
    static let partBytes = 32_768
    /// The approximate size in bytes at which a list of synced positions or of subscriber counts is split into parts.
    ///
    /// The size is large because splitting these lists can lose data. A receiver keeps only the last part of a list of
    /// positions. Older builds also keep only the last part of a list of counts.
    static let wholeBytes = 1_024 * 1_024

    /// Returns the items that confirm to a peer that this node has applied `version` of the peer's subscription
    /// filters. The items also carry `highWatermarks`. If that list is long, it is split into several items, and only
    /// the last item contains the version.
    static func interestConfirmed(version: UInt64, highWatermarks: [HighWatermark]) -> [LaneItem] {
        let parts = ListParts(highWatermarks, limit: partBytes) { size(of: $0) }
        return parts.map { LaneItem.interestConfirmed(version: $0.isLast ? version : 0, highWatermarks: $0.elements) }
    }

    /// The approximate size of a high watermark in an item, in bytes.
    static func size(of mark: HighWatermark) -> Int { mark.topic.text.utf8.count + 34 }

    /// Returns the items that start a session. They carry `vector`, which says which records this node has synced to
    /// disk. The peer then knows which records it can request.
    ///
    /// A large vector is split across several items. The entries for the peer's own records come first, because the
    /// peer needs them before it can resume sending.
    static func start(_ vector: VersionVector, epoch: Epoch, to peer: NodeID) -> [LaneItem] {
        let parts = vector.parts(of: wholeBytes, startingWith: peer)
        return [.start(parts[0], epoch: epoch)] + parts.dropFirst().map { .vector($0) }
    }

    /// The items that tell the peer how far this node has synced each writer's records.
    static func vector(_ vector: VersionVector, to peer: NodeID) -> [LaneItem] {
        vector.parts(of: wholeBytes, startingWith: peer).map { .vector($0) }
    }

    /// Encodes the number of subscribers of each topic.
    ///
    /// A long list is split into parts. To mark a part as a continuation, the sender repeats the last topic of the
    /// previous part, with a count of 0. Older versions of Roost do not know this marker, and keep only the last part.
    static func subscribers(_ counts: [TopicName: UInt64]) -> [LaneItem] {
        let parts = ListParts(counts, limit: wholeBytes) { sizeOfCount(for: $0.key) }
        var previous: TopicName?
        return parts.map { part -> LaneItem in
            var counts = Dictionary(uniqueKeysWithValues: part.elements.map { ($0.key, $0.value) })
            if let previous { counts[previous] = 0 }
            previous = part.elements.last?.key
            return .subscribers(counts)
        }
    }

    /// An upper bound for the size of one topic's subscriber count in an item, in bytes.
    static func sizeOfCount(for topic: TopicName) -> Int { topic.text.utf8.count + 12 }
}
