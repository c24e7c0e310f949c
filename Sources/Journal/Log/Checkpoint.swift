import Model

/// A snapshot of the log's state.
///
/// At startup, the log rebuilds its state by reading its segment files. But old segments may have been deleted. The
/// snapshot preserves the state that came from them.
struct Checkpoint: Sendable {
    var registry = Registry()
    var holds: [NameHold] = []
    var vector = VersionVector()
    /// The last known offset of every partition, grouped by topic.
    var heads = PartitionHeads.none
    var forgotten: [NodeID: Epoch] = [:]
    var lastTimes: [Origin: HybridTime] = [:]
    var lastSequence: UInt64 = 0
    var durable = LogLocation.start

    /// The last known offset of one partition.
    struct Head: Sendable {
        let topic: TopicName
        let partition: Partition
        let offset: UInt64
        let droppedThrough: UInt64
        let time: HybridTime
    }

    /// The newest checkpoint format version that this build can read.
    ///
    /// - Version 2 adds the members that were removed from the cluster.
    /// - Version 3 adds schedules.
    /// - Version 4 adds the name hashes of deleted topics.
    /// - Version 5 adds the topic's owner to each settings change.
    /// - Version 6 adds the readers of schedules.
    /// - Version 7 adds the held names of deleted private topics.
    ///
    /// The encoder writes the oldest version that can hold the content, so older builds can read the file until the
    /// cluster uses a newer feature.
    static let version: UInt8 = 7
    fileprivate static let magic: [UInt8] = Array("ROOSTCHK".utf8)

    static func name(of sequence: UInt64) -> String { "checkpoint-\(hexadecimal(sequence, digits: 16)).roost" }

    /// The last local sequence number that the checkpoint with this file name covers.
    static func sequence(in name: String) -> UInt64? {
        UInt64(name.dropFirst("checkpoint-".count).prefix(16), radix: 16)
    }

    static func isName(_ name: String) -> Bool { name.hasPrefix("checkpoint-") && name.hasSuffix(".roost") }

    /// The oldest format version that can represent this checkpoint.
    private var lowestVersion: UInt8 {
        if !holds.isEmpty { return 7 }
        if registry.liveSchedules.contains(where: { $0.readers != nil }) { return 6 }
        if registry.entries.contains(where: \.hasOwnersInChanges) { return 5 }
        return registry.isPurged ? 4 : !registry.schedules.isEmpty ? 3 : !registry.departed.isEmpty ? 2 : 1
    }

    func encode() -> EncodedCheckpoint {
        var writer = ByteWriter(reservingCapacity: 4_096)
        let version = lowestVersion
        writer.varint(lastSequence)
        writer.u64(durable.segment)
        writer.varint(UInt64(durable.length))
        writer.varint(UInt64(registry.entries.count))
        let beforeTopics = writer.bytes
        writer = ByteWriter()
        registry.encodeAfterTopics(
            into: &writer, withDepartures: version > 1, withSchedules: version > 2, withPurges: version > 3)
        vector.encode(into: &writer)
        writer.varint(UInt64(heads.all.count { _ in true }))
        let beforeHeads = writer.bytes
        writer = ByteWriter()
        writer.varint(UInt64(forgotten.count))
        for (node, epoch) in forgotten.sorted(by: { $0.key < $1.key }) {
            writer.origin(Origin(node: node, epoch: epoch))
        }
        writer.varint(UInt64(lastTimes.count))
        for (origin, time) in lastTimes.sorted(by: { $0.key < $1.key }) {
            writer.origin(origin)
            writer.u64(time.rawValue)
        }
        if version > 6 {
            writer.varint(UInt64(holds.count))
            for hold in holds { hold.encode(into: &writer) }
        }
        return EncodedCheckpoint(
            version: version, beforeTopics: beforeTopics, topics: registry.sortedEntries, beforeHeads: beforeHeads,
            heads: heads, afterHeads: writer.bytes)
    }

    /// Reads and verifies a checkpoint. The result's `heads` are empty: read them from the ``StoredHeads`` if needed.
    ///
    /// The file can be many times larger than the node's memory, because it repeats names and groups that share their
    /// memory in a running node. So it is read piece by piece.
    static func read(_ name: String, in storage: any Storage) throws(LogError) -> (Checkpoint, StoredHeads) {
        var file = try ChecksummedFileReader(name, in: storage, magic: magic, versions: 1...version)
        let found = file.version
        var checkpoint = Checkpoint()
        (checkpoint.lastSequence, checkpoint.durable) = try file.next { reader throws(FormatError) in
            (try reader.ordinal(), LogLocation(segment: try reader.u64(), length: try reader.count(upTo: 1 << 40)))
        }
        for _ in 0..<(try file.count()) { checkpoint.registry.merge(try file.next(TopicEntry.decode)) }
        checkpoint.registry = try file.next { [topics = checkpoint.registry] reader throws(FormatError) in
            var registry = topics
            try registry.decodeAfterTopics(
                from: &reader, withDepartures: found > 1, withSchedules: found > 2, withPurges: found > 3)
            return registry
        }
        checkpoint.vector = try file.next(VersionVector.decode)
        let heads = StoredHeads(file: file)
        for _ in 0..<(try file.count()) { _ = try file.next(Head.init(from:)) }
        for _ in 0..<(try file.count()) {
            let origin = try file.next { reader throws(FormatError) in try reader.origin() }
            checkpoint.forgotten[origin.node] = origin.epoch
        }
        for _ in 0..<(try file.count()) {
            let (origin, time) = try file.next { reader throws(FormatError) in (try reader.origin(), try reader.u64()) }
            checkpoint.lastTimes[origin] = HybridTime(rawValue: time)
        }
        if found > 6 {
            for _ in 0..<(try file.count()) { checkpoint.holds.append(try file.next(NameHold.init(from:))) }
        }
        try file.requireEnd()
        return (checkpoint, heads)
    }

    /// The heads in a checkpoint's file. After a clean shutdown, the saved indexes replace them.
    struct StoredHeads {
        fileprivate let file: ChecksummedFileReader

        func forEach(_ body: (Head) -> Void) throws(LogError) {
            var file = file
            for _ in 0..<(try file.count()) { body(try file.next(Head.init(from:))) }
        }
    }
}

extension Checkpoint.Head {
    fileprivate init(from reader: inout ByteReader) throws(FormatError) {
        topic = try reader.topicName()
        partition = Partition(origin: try reader.origin(), generation: try reader.generation())
        offset = try reader.ordinal()
        droppedThrough = try reader.ordinal()
        time = HybridTime(rawValue: try reader.u64())
    }
}

/// A checkpoint that is ready to be written. Any thread may write it.
///
/// The topics and the heads (the last offset of each partition) are not encoded until the file is written. Each of them
/// includes a topic's name, so encoding them all in advance could take much of the node's memory.
struct EncodedCheckpoint: Sendable {
    /// `topics` and `heads` are written in chunks of about this many bytes.
    private static let chunkSize = 256 << 10

    fileprivate let version: UInt8
    fileprivate let beforeTopics: [UInt8]
    fileprivate let topics: [TopicEntry]
    fileprivate let beforeHeads: [UInt8]
    fileprivate let heads: PartitionHeads
    fileprivate let afterHeads: [UInt8]

    /// Writes and syncs the file, atomically.
    func write(to name: String, in storage: any Storage) throws(StorageError) {
        // The file starts with the content's length and checksum. So encode the content twice: first to compute these
        // two values, and then to write it.
        var (length, checksum) = (0, UInt32(0))
        try forEachChunk { chunk in
            length += chunk.count
            checksum = chunk.withUnsafeBytes { CRC32C.checksum($0, after: checksum) }
        }
        let header = ChecksummedFile.header(
            magic: Checkpoint.magic, version: version, length: length, checksum: checksum)
        try ChecksummedFile.replace(name, in: storage) { draft throws(StorageError) in
            try storage.append(header, to: draft)
            try forEachChunk { chunk throws(StorageError) in try storage.append(chunk, to: draft) }
        }
    }

    private func forEachChunk(_ body: ([UInt8]) throws(StorageError) -> Void) throws(StorageError) {
        var writer = ByteWriter()
        writer.raw(beforeTopics)
        for topic in topics {
            topic.encode(into: &writer)
            guard writer.bytes.count >= Self.chunkSize else { continue }
            try body(writer.bytes)
            writer.truncate(to: 0)
        }
        if !writer.bytes.isEmpty { try body(writer.bytes) }
        writer.truncate(to: 0)
        try body(beforeHeads)
        for head in heads.all {
            writer.string(head.topic.text)
            writer.origin(head.partition.origin)
            writer.varint(UInt64(head.partition.generation))
            writer.varint(head.offset)
            writer.varint(head.droppedThrough)
            writer.u64(head.time.rawValue)
            guard writer.bytes.count >= Self.chunkSize else { continue }
            try body(writer.bytes)
            writer.truncate(to: 0)
        }
        try body(writer.bytes + afterHeads)
    }
}

/// The format of a file that is always written as a whole. A header precedes the content: a magic number (8
/// bytes), the format version, the content's length and the content's CRC.
enum ChecksummedFile {
    static let headerSize = 24

    /// What a file's header says about its content.
    struct Header {
        let version: UInt8
        let checksum: UInt32

        /// - Parameter bytes: the file, or its start.
        init(_ bytes: [UInt8], fileSize: Int, magic: [UInt8], versions: ClosedRange<UInt8>) throws(FormatError) {
            guard bytes.count >= headerSize, fileSize >= headerSize else { throw .truncated }
            guard Array(bytes[..<8]) == magic else { throw .invalid("the file's first bytes") }
            var reader = ByteReader(bytes[8..<headerSize])
            let found = try reader.u32()
            guard let version = UInt8(exactly: found), versions.contains(version) else {
                throw .unknownVersion(found: UInt8(clamping: found), known: versions.upperBound)
            }
            guard try reader.u64() == UInt64(fileSize - headerSize) else { throw .truncated }
            self.version = version
            checksum = try reader.u32()
        }
    }

    static func seal(_ content: [UInt8], magic: [UInt8], version: UInt8) -> [UInt8] {
        header(magic: magic, version: version, length: content.count, checksum: CRC32C.checksum(content)) + content
    }

    fileprivate static func header(magic: [UInt8], version: UInt8, length: Int, checksum: UInt32) -> [UInt8] {
        var bytes = magic
        bytes.append(integer: UInt32(version))
        bytes.append(integer: UInt64(length))
        bytes.append(integer: checksum)
        return bytes
    }

    static func open(_ bytes: [UInt8], magic: [UInt8], version: UInt8) throws(FormatError) -> ArraySlice<UInt8> {
        let header = try Header(bytes, fileSize: bytes.count, magic: magic, versions: version...version)
        let content = bytes[headerSize...]
        guard header.checksum == content.withUnsafeBytes({ CRC32C.checksum($0) }) else {
            throw .invalid("the checksum")
        }
        return content
    }

    /// Replaces a file atomically: after a crash, either the old or the new content is there.
    static func replace(_ name: String, with bytes: [UInt8], in storage: any Storage) throws(StorageError) {
        try replace(name, in: storage) { draft throws(StorageError) in try storage.append(bytes, to: draft) }
    }

    /// Replaces a file atomically. `fill` gets the name of a temporary file, and appends the new content to it.
    fileprivate static func replace(
        _ name: String, in storage: any Storage, fill: (String) throws(StorageError) -> Void
    ) throws(StorageError) {
        let draft = name + ".part"
        do { try storage.create(draft) } catch StorageError.exists { try storage.truncate(draft, to: 0) }
        do {
            try fill(draft)
            try storage.sync(draft)
        } catch {
            do { try storage.remove(draft) } catch {}
            throw error
        }
        try storage.rename(draft, to: name)
        try storage.syncDirectory()
    }
}

extension ByteWriter {
    mutating func origin(_ origin: Origin) {
        u64(origin.node.rawValue)
        u64(origin.epoch.rawValue)
    }
}
