/// Describes the state of a topic on one node: the topic's generation, the record that created it, and the last change
/// to its settings.
///
/// Some data, such as presence entries, goes to other nodes without passing through the replicated log. The sender
/// attaches a `TopicVersion` to such data. The receiver can then detect that its own copy of the topic's permissions is
/// out of date.
///
/// The type is a class, so that an optional version has the size of a pointer.
package final class TopicVersion: Equatable, Sendable {
    /// The topic's generation. For a deleted topic, this is the generation that it had when it was deleted.
    private let generation: UInt32
    /// The stamp of the creation; nil if the topic does not exist.
    private let creation: Stamp?
    /// The change that set the current settings; nil if the topic has its initial settings.
    private let change: Change?

    private struct Change: Comparable {
        let revision: UInt64
        let stamp: Stamp

        static func < (left: Change, right: Change) -> Bool {
            (left.revision, left.stamp) < (right.revision, right.stamp)
        }
    }

    private init(generation: UInt32, creation: Stamp?, change: Change?) {
        self.generation = generation
        self.creation = creation
        self.change = change
    }

    package convenience init(of entry: TopicEntry) {
        self.init(
            generation: entry.live?.generation ?? entry.ended,
            creation: entry.live.map { Stamp(time: $0.created, origin: $0.creator) },
            change: entry.lastChange.map { Change(revision: $0.revision, stamp: $0.stamp) })
    }

    /// Whether `entry` is at this version or a newer one.
    ///
    /// - Parameter entry: the topic's entry in the receiver's registry; nil if the registry does not know the name.
    package func isReached(by entry: TopicEntry?) -> Bool {
        if generation <= entry?.ended ?? 0 { return true }
        guard let own = entry.map(TopicVersion.init(of:)), own.generation == generation, let creation,
            // If two nodes created the topic at the same time, the earlier creation wins. So this node is also up to
            // date if it knows an earlier creation than `creation`.
            let ownCreation = own.creation, ownCreation <= creation
        else { return false }
        guard let change else { return true }
        if ownCreation == creation { return own.change.map { $0 >= change } ?? false }
        // Two nodes created the topic at the same time, and only the earlier creation counts. The sender's settings
        // change was based on the later creation, so this node may never apply it. It is enough that this node has
        // received that change or a newer one.
        let known = entry?.generations.first { $0.number == generation }?.changes.first
        return known.map { Change(revision: $0.revision, stamp: $0.stamp) >= change } ?? false
    }

    /// Whether `entry` is the same topic as in this version, but has older settings. False for another topic of the
    /// same name, even if the two are merged.
    package func hasNewerSettings(than entry: TopicEntry) -> Bool {
        let other = TopicVersion(of: entry)
        guard generation == other.generation, creation == other.creation, let change else { return false }
        return other.change.map { $0 < change } ?? true
    }

    package static func == (left: TopicVersion, right: TopicVersion) -> Bool {
        left.generation == right.generation && left.creation == right.creation && left.change == right.change
    }
}

extension TopicVersion {
    /// The maximum size of the encoding, in bytes.
    package static let maximumSize = 63

    /// Writes the generation, and then one byte that says which fields follow: 0 for none, 1 for `creation`, and 2 for
    /// `creation` and `change`.
    package func encode(into writer: inout ByteWriter) {
        writer.u32(generation)
        guard let creation else { return writer.u8(0) }
        writer.u8(change == nil ? 1 : 2)
        creation.encode(into: &writer)
        guard let change else { return }
        writer.varint(change.revision)
        change.stamp.encode(into: &writer)
    }

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> TopicVersion {
        let (generation, stamps) = (try reader.u32(), try reader.count(upTo: 2))
        var creation: Stamp?
        var change: Change?
        if stamps > 0 { creation = try Stamp.decode(from: &reader) }
        if stamps > 1 { change = Change(revision: try reader.varint(), stamp: try Stamp.decode(from: &reader)) }
        return TopicVersion(generation: generation, creation: creation, change: change)
    }
}
