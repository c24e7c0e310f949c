import JSON
import Model

/// The progress of a queue group that uses acknowledgements, as stored in the topic `$groups`.
///
/// A message is *settled* once it has been acknowledged or abandoned. Each node records the messages that it has
/// settled, and merges in the records of the other nodes.
///
/// Records are stored as JSON, so that people can read them:
/// `{"topic","group","user","generation","start","done","settled"}`. Cursors and ranges are in their compact text form.
package struct GroupRecord: Equatable {
    /// The topic that stores the records.
    package static let topic: TopicName = {
        guard let name = try? TopicName("$groups") else { preconditionFailure("$groups is a topic's name") }
        return name
    }()
    /// How many messages the topic `$groups` keeps. An active group saves its progress often, so its newest record is
    /// always among them.
    static let retentionMessages: UInt64 = 50_000

    package let key: GroupKey
    package let generation: UInt32
    /// The user who created the group. Each user may create only a limited number of groups. Older versions of Roost
    /// did not store the user.
    var user: String?
    /// The position in the topic at which the group started to read. The group never delivers earlier messages.
    package var start: Cursor
    /// All messages up to this cursor were acknowledged or abandoned.
    private(set) var done: Cursor
    /// The messages that were acknowledged or abandoned, but that the cursor `done` has not reached yet. Older versions
    /// of Roost ignore this field.
    private(set) var settled = OffsetRanges()

    /// The maximum number of ranges in ``settled``. If there are more, only the longest are kept. After a crash, the
    /// messages in the discarded ranges are redelivered.
    static let rangeLimit = 256

    package init(key: GroupKey, generation: UInt32, user: String?, start: Cursor, done: Cursor = Cursor()) {
        self.key = key
        self.generation = generation
        self.user = user
        self.start = start
        self.done = done
    }

    /// Decodes a group's record from a message in the topic `$groups`. Returns nil if the payload is malformed, or if
    /// the topic's name is too long to form the dead-letter topic name `$dead/<topic>`.
    init?(_ payload: [UInt8]) {
        guard let view = try? JSONView(parsing: payload), let name = view["topic"]?.string,
            let topic = try? TopicName(name), topic.deadLetters != nil, let group = view["group"]?.string,
            let generation = view["generation"]?.unsigned.flatMap(UInt32.init(exactly:)),
            let start = view["start"]?.string, let done = view["done"]?.string
        else { return nil }
        key = GroupKey(topic: topic, name: group, acknowledges: true)
        self.generation = generation
        user = view["user"]?.string
        do throws(FormatError) {
            self.start = try Cursor(compactText: start)
            self.done = try Cursor(compactText: done)
        } catch {
            return nil
        }
        guard let text = view["settled"]?.string else { return }
        // Ignore ranges that cannot be parsed, because a later version of Roost may use another format. Some messages
        // are then redelivered, but none is lost.
        do throws(FormatError) { settled = try OffsetRanges(compactText: text) } catch { return }
        absorbSettled()
    }

    var payload: [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        for (name, value): (StaticString, String) in [("topic", key.topic.text), ("group", key.name)] {
            writer.key(name)
            writer.string(value)
        }
        if let user {
            writer.key("user")
            writer.string(user)
        }
        writer.key("generation")
        writer.unsigned(UInt64(generation))
        for (name, cursor): (StaticString, Cursor) in [("start", start), ("done", done)] {
            writer.key(name)
            writer.string(cursor.compactText)
        }
        if !settled.isEmpty {
            writer.key("settled")
            writer.string(settled.compactText)
        }
        writer.endObject()
        return writer.bytes
    }

    /// The message that stores this record in `$groups`.
    func draft(isAwaited: Bool = false) -> Draft {
        Draft(
            topic: Self.topic, event: "group", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: payload, isAwaited: isAwaited)
    }

    /// Merges another node's record of the same group. The result starts at the earlier of the two start positions. A
    /// message counts as acknowledged or abandoned if either record says so.
    mutating func merge(_ other: GroupRecord) {
        var other = other
        // The meaning of `done` depends on `start`. For example, `start` 20 and `done` 25 mean that offsets 21 to 25
        // are done. If the merge lowered `start` to 10, offsets 11 to 20 would wrongly count as done too. So convert
        // `done` to explicit ranges before changing `start`.
        let differing = Set(start.offsets.keys).union(other.start.offsets.keys).filter { start[$0] != other.start[$0] }
        openDone(of: differing)
        other.openDone(of: differing)
        var earliest: [Partition: UInt64] = [:]
        for (partition, offset) in start.offsets { earliest[partition] = min(offset, other.start[partition]) }
        start = Cursor(earliest)
        for (partition, offset) in other.done.offsets { done.advance(partition, to: offset) }
        user = [user, other.user].compactMap { $0 }.min()
        markDone(other.settled)
    }

    /// Adds messages that were acknowledged or abandoned.
    mutating func markDone(_ ranges: OffsetRanges) {
        settled.formUnion(ranges)
        absorbSettled()
    }

    /// Rewrites the progress of these partitions as explicit ranges of offsets. For example, `start` 2 and `done` 5
    /// mean that offsets 3 to 5 are done. The method adds 3...5 to `settled`, and removes the partition from `done`.
    private mutating func openDone(of partitions: Set<Partition>) {
        guard !partitions.isEmpty else { return }
        for partition in partitions { settled.insert(after: start[partition], through: done[partition], of: partition) }
        done = Cursor(done.offsets.filter { !partitions.contains($0.key) })
    }

    /// Moves `done` forward over each range in `settled` that starts directly after it. For example, if `done` is 5 and
    /// 6...9 is settled, `done` becomes 9. Then keeps at most ``rangeLimit`` of the remaining ranges.
    private mutating func absorbSettled() {
        for partition in settled.partitions {
            let floor = floor(of: partition)
            let reached = settled.removePrefix(after: floor, of: partition)
            if reached > floor { done.advance(partition, to: reached) }
        }
        settled.keepLongest(Self.rangeLimit)
    }

    /// Whether the group's topic is known to be deleted. False if the topic's definition has not arrived yet.
    func isOfDeletedTopic(_ topics: Topics, _ ledger: any Ledger) -> Bool {
        if let current = topics[key.topic]?.definition.generation { return generation < current }
        return generation <= ledger.deletedGeneration(of: key.topic)
    }

    /// Whether the group has made no progress yet: it has neither acknowledged a message nor given up on one.
    var isUnused: Bool { settled.isEmpty && !done.offsets.contains { $0.value > start[$0.key] } }

    /// The last offset of a partition that the group can skip. Each message up to this offset was acknowledged, was
    /// abandoned, or was published before the group started.
    func floor(of partition: Partition) -> UInt64 { max(start[partition], done[partition]) }

    /// Whether a message was acknowledged or abandoned, on any node.
    func isSettled(_ offset: UInt64, of partition: Partition) -> Bool {
        offset <= done[partition] || settled.contains(offset, of: partition)
    }
}

/// A queue group's stored progress (its record), and when this node received the record.
struct KnownGroup {
    var record: GroupRecord
    /// The local sequence number of the group's first record.
    let sequence: UInt64
    /// Whether this node wrote the group's first record, and has not restarted since.
    let isOwn: Bool
    /// The value of ``KnownGroups/recordCount`` when this group's newest record arrived. The topic `$groups` keeps only
    /// its most recent records, so this value shows how close the group's record is to being deleted.
    var mark: UInt64
    /// When the group last had members. The initial value is the time when the group's first record arrived.
    var lastUsed: MonotonicTime
    /// The time of the group's newest record. It is the same on all nodes.
    var lastRecordTime: WallTime
}
