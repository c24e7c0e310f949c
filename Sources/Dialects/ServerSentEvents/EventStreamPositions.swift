import Broker
import Model

/// Tracks an event stream's position in each of its topics, and encodes these positions as an event id.
///
/// An id consists of these fields, in base64url:
/// - the version
/// - flags; bit 0 means that some topics are omitted
/// - a timestamp in ms
/// - the number of origins (processes that wrote messages), followed by each origin's node and epoch
/// - the number of topics, followed by each topic's name and partitions. A partition is written as an index into the
///   origins, the topic's generation, and an offset.
///
/// An id has at most ``textLimit`` bytes. If the topics do not all fit, those that have been idle longest are omitted.
/// When a client resumes, the node reads each omitted topic from ``margin`` before the id's timestamp. So the client
/// may receive some messages twice.
struct EventStreamPositions {
    /// The size limit of an id in bytes: 4 KiB.
    static let textLimit = 4_096
    /// The maximum number of topics for which one event id stores a read position.
    static let topicLimit = 512
    /// An event id may not have room for the positions of all topics. When a client resumes, each omitted topic is read
    /// from this long before the id's timestamp: 60 s.
    static let margin: Duration = .seconds(60)
    static let formatVersion: UInt8 = 1
    /// The size limit of an event id before base64url encoding, in bytes. The id's header is not counted.
    private static let byteLimit = textLimit / 4 * 3 - 24

    private var positions: [Position] = []
    private var indexes: [TopicName: Int] = [:]
    /// The node processes that wrote the topics' messages. Positions refer to them by index. Some may be unused.
    private var origins: [Origin] = []
    /// How many partitions of the positions refer to each origin. Omits the unused origins.
    private var useCounts: [Origin: Int] = [:]
    /// All positions in encoded form, in the order of `positions`. Every event id contains these bytes, so they are
    /// updated in place instead of being rebuilt for each event.
    private var encoded: [UInt8] = []
    /// The size of each position in `encoded`.
    private var sizes: [Int] = []
    private var changeCount: UInt64 = 0
    /// The latest timestamp of any message sent so far. Initially, the stream's start time.
    private var time: WallTime
    /// Whether a topic's position was left out of the event id, because the id would have exceeded its limits.
    private(set) var isIncomplete = false

    private struct Position {
        let topic: TopicName
        var cursor: Cursor
        /// The value that `changeCount` had when this position last changed.
        var lastChange: UInt64
    }

    /// - Parameter time: when the stream started.
    init(at time: WallTime) {
        self.time = time
    }

    /// The approximate memory of the positions, in bytes. A cursor takes much more memory than its encoded form.
    var heldBytes: Int { positions.count * 256 + encoded.count * 8 }

    /// Converts the starting point `since` into read positions that can be sent to the client as an event id. Returns
    /// nil if an event id cannot express that starting point.
    static func resuming(at since: Command.Since) -> EventStreamPositions? {
        var cursors: [TopicName: Cursor] = [:]
        var othersAfter = WallTime(milliseconds: 0)
        switch since {
        case .cursors(let given): cursors = given
        case .recent(let given, let time):
            cursors = given
            othersAfter = time
        case .start(let start):
            switch start {
            case .beginning: break
            case .time(let time): othersAfter = time
            case .last, .cursor: return nil
            }
        }
        var result = EventStreamPositions(at: othersAfter + margin)
        for (topic, cursor) in cursors { result.add(topic, at: cursor) }
        return result
    }

    /// Adds the start position of a subscription.
    mutating func add(_ topic: TopicName, at cursor: Cursor) {
        change(topic) { position in
            for (partition, offset) in cursor.sorted { position.advance(partition, to: offset) }
            position = position.reduced
        }
    }

    /// Advances a topic's position past a message that was sent, or past a gap that was reported.
    mutating func advance(_ topic: TopicName, _ partition: Partition, to offset: UInt64, at time: WallTime? = nil) {
        if let time { self.time = max(self.time, time) }
        change(topic) { position in
            // A topic gets a new generation each time it is deleted and created again. Drop the offsets of earlier
            // generations, whose messages no longer exist.
            if position.offsets.keys.contains(where: { $0.generation < partition.generation }) {
                position = position.generations { $0 >= partition.generation }
            }
            position.advance(partition, to: offset)
        }
    }

    /// Removes a topic whose subscription has ended.
    mutating func remove(_ topic: TopicName) {
        if let index = indexes[topic] { remove(at: index) }
    }

    private mutating func change(_ topic: TopicName, _ body: (inout Cursor) -> Void) {
        changeCount += 1
        let index: Int
        if let known = indexes[topic] {
            index = known
        } else {
            index = positions.count
            indexes[topic] = index
            positions.append(Position(topic: topic, cursor: Cursor(), lastChange: changeCount))
            sizes.append(0)
        }
        positions[index].lastChange = changeCount
        countUses(at: index, adding: -1)
        body(&positions[index].cursor)
        countUses(at: index, adding: 1)
        write(index)
        // One long name can displace dozens of positions. Encoding all positions is slow, so do it only afterwards.
        while isTooLarge(originCount: origins.count) {
            repeat { removeOldest() } while isTooLarge(originCount: useCounts.count)
            removeUnusedOrigins()
        }
    }

    private func isTooLarge(originCount: Int) -> Bool {
        positions.count > Self.topicLimit || encoded.count + originCount * 16 > Self.byteLimit
    }

    /// Changes the use count of each origin that a position has an offset for, or has marked as completely read.
    private mutating func countUses(at index: Int, adding change: Int) {
        let cursor: Cursor = positions[index].cursor
        for partition in cursor.offsets.keys { countUse(of: partition.origin, adding: change) }
        for partition in cursor.completePartitions { countUse(of: partition.origin, adding: change) }
    }

    private mutating func countUse(of origin: Origin, adding change: Int) {
        let count: Int = useCounts[origin, default: 0] + change
        useCounts[origin] = count > 0 ? count : nil
    }

    private mutating func write(_ index: Int) {
        var writer = ByteWriter()
        let sorted = positions[index].cursor.sorted
        writer.string(positions[index].topic.text)
        writer.varint(UInt64(sorted.count))
        for (partition, offset) in sorted {
            writer.varint(UInt64(number(of: partition.origin)))
            writer.varint(UInt64(partition.generation))
            writer.varint(offset)
        }
        replaceEncoding(at: index, with: writer.bytes)
    }

    private mutating func replaceEncoding(at index: Int, with bytes: [UInt8]) {
        let start = sizes[..<index].reduce(0, +)
        encoded.replaceSubrange(start..<start + sizes[index], with: bytes)
        sizes[index] = bytes.count
    }

    private mutating func number(of origin: Origin) -> Int {
        if let known = origins.firstIndex(of: origin) { return known }
        origins.append(origin)
        return origins.count - 1
    }

    /// Drops the least recently active topic from the event id.
    private mutating func removeOldest() {
        guard let oldest = positions.indices.min(by: { positions[$0].lastChange < positions[$1].lastChange }) else {
            return
        }
        isIncomplete = true
        remove(at: oldest)
    }

    /// Drops the origins that no position refers to. This changes the indexes, so all positions are encoded again.
    private mutating func removeUnusedOrigins() {
        guard useCounts.count < origins.count else { return }
        origins = []
        for index in positions.indices { write(index) }
    }

    private mutating func remove(at index: Int) {
        countUses(at: index, adding: -1)
        indexes[positions[index].topic] = nil
        let last = positions.removeLast()
        let lastSize = sizes.removeLast()
        let lastBytes = Array(encoded.suffix(lastSize))
        encoded.removeLast(lastSize)
        guard index < positions.count else { return }
        positions[index] = last
        indexes[last.topic] = index
        replaceEncoding(at: index, with: lastBytes)
    }

    /// Returns the event id that encodes the current positions.
    ///
    /// - Parameter isWhole: whether all subscriptions are active. If false, the id is marked as incomplete.
    func text(isWhole: Bool) -> String {
        var writer = ByteWriter(reservingCapacity: encoded.count + origins.count * 16 + 24)
        writer.u8(Self.formatVersion)
        writer.u8(isIncomplete || !isWhole ? 1 : 0)
        writer.varint(UInt64(clamping: time.milliseconds))
        writer.varint(UInt64(origins.count))
        for origin in origins {
            writer.u64(origin.node.rawValue)
            writer.u64(origin.epoch.rawValue)
        }
        writer.varint(UInt64(positions.count))
        writer.raw(encoded)
        return base64URLEncode(writer.bytes)
    }

    /// Parses and fully validates an id.
    static func since(text: String) throws(FormatError) -> Command.Since {
        guard text.utf8.count <= textLimit, let bytes = base64URLDecode(text.utf8) else { throw .invalid("event id") }
        var reader = ByteReader(bytes)
        let version = try reader.u8()
        guard version == formatVersion else { throw .unknownVersion(found: version, known: formatVersion) }
        let flags = try reader.u8()
        guard flags <= 1, let milliseconds = Int64(exactly: try reader.varint()) else { throw .invalid("event id") }
        var origins: [Origin] = []
        for _ in 0..<(try reader.count(upTo: textLimit)) { origins.append(try reader.origin()) }
        var cursors: [TopicName: Cursor] = [:]
        for _ in 0..<(try reader.count(upTo: topicLimit)) {
            let topic = try reader.topicName()
            let cursor = try cursor(from: &reader, origins)
            guard cursors.updateValue(cursor, forKey: topic) == nil else { throw .invalid("event id") }
        }
        try reader.requireEnd()
        if flags == 0 { return .cursors(cursors) }
        let time = WallTime(milliseconds: milliseconds) - margin
        return .recent(cursors, othersAfter: max(WallTime(milliseconds: 0), time))
    }

    private static func cursor(from reader: inout ByteReader, _ origins: [Origin]) throws(FormatError) -> Cursor {
        var cursor = Cursor()
        for _ in 0..<(try reader.count(upTo: Cursor.maximumPartitions)) {
            let number = try reader.count(upTo: textLimit)
            let generation = UInt32(try reader.count(upTo: Int(UInt32.max)))
            let offset = try reader.varint()
            guard number < origins.count, offset > 0 else { throw .invalid("event id") }
            cursor.advance(Partition(origin: origins[number], generation: generation), to: offset)
        }
        return cursor
    }
}
