import JSON
import Model

/// Identifies a consumer in the cluster. Names are compared as bytes, so that two Unicode spellings of the same text
/// count as different names.
package enum ConsumerKey: Hashable, Sendable {
    /// A consumer that belongs to only one connection at a time.
    case exclusive(user: [UInt8], name: [UInt8])
    /// A consumer that works for a group. It reads the topics that match the filter, and hands their messages to the
    /// group's members.
    indirect case group(TopicFilter, name: [UInt8])

    /// Creates the key of the group that a subscription belongs to. Returns nil if the subscription is not in a group.
    init?(groupOf id: ConsumerSubscription.ID) {
        guard let name = id.group else { return nil }
        self = .group(id.filter, name: Array(name.utf8))
    }

    /// Hashes each name in one piece. The synthesized method would hash it byte by byte.
    package func hash(into hasher: inout Hasher) {
        switch self {
        case .exclusive(let user, let name):
            hasher.combine(user.count)
            user.withUnsafeBytes { hasher.combine(bytes: $0) }
            name.withUnsafeBytes { hasher.combine(bytes: $0) }
        case .group(let filter, let name):
            hasher.combine(filter)
            name.withUnsafeBytes { hasher.combine(bytes: $0) }
        }
    }

    var isGroup: Bool { if case .group = self { true } else { false } }

    var isWildcardGroup: Bool { if case .group(let filter, _) = self { filter.exact == nil } else { false } }

    /// The size of the key's names, in bytes.
    fileprivate var textSize: Int {
        if case .group(let filter, let name) = self { filter.text.utf8.count + name.count } else { memorySize }
    }

    /// The approximate memory that the key's names use, in bytes.
    var memorySize: Int {
        switch self {
        case .exclusive(let user, let name): user.count + name.count
        case .group(let filter, let name): filter.memorySize + name.count
        }
    }
}

/// The stored form of a consumer. The record with the highest version is the current one.
package struct ConsumerRecord: Sendable {
    /// Decides which of a consumer's records is the newest. The counter `term` is compared first, and increases each
    /// time a connection opens the consumer. So a record from an older connection always loses, even if it is written
    /// later.
    struct Version: Comparable {
        var term: UInt64
        var writer: Origin
        var revision: UInt64 = 0

        static func < (left: Version, right: Version) -> Bool {
            (left.term, left.writer, left.revision) < (right.term, right.writer, right.revision)
        }
    }

    enum Status: UInt8 {
        /// A connection holds the consumer. That connection is on the node that wrote this record.
        case held
        case released
        /// The consumer has expired or was discarded. The record is a tombstone: it keeps older records from taking
        /// effect again.
        case ended
    }

    let key: ConsumerKey
    /// The consumer counts towards the limits of this user.
    var account: String
    var version: Version
    /// Tells this consumer apart from earlier consumers with the same name. The value is copied from `version.term`
    /// when the consumer is created.
    let generation: UInt64
    var status: Status
    /// When `status` last changed.
    var since: WallTime
    var expiry: Duration
    @Indirect var will: StoredWill?
    var snapshot = ConsumerSnapshot()
    /// The access rights of the last client that held the consumer. Nil for a consumer group, and nil if an older
    /// version of Roost wrote the record.
    ///
    /// This field is encoded after the record, so that older versions can ignore it.
    var rights: ConsumerRights?

    /// Roughly how many bytes are written when the record is saved. See also ``memorySize``.
    var size: Int { snapshot.size + (will?.draft.size ?? 0) + (rights?.encoded.count ?? 0) }

    /// The approximate memory that the record's contents use, in bytes. This leaves out the key, and the fixed cost
    /// that every record has.
    var memorySize: Int { snapshot.memorySize + (will?.memorySize ?? 0) + (rights?.encoded.count ?? 0) }

    /// Records of up to this many bytes are too small to fragment the heap much.
    private static let smallBytes = 512

    /// Whether a node may be unable to reuse the memory of an earlier record for this one, because the allocator puts
    /// blocks of different sizes into different slabs. Ordinary saves and resumes keep about the same size.
    func needsOtherBlocks(than earlier: ConsumerRecord) -> Bool {
        guard max(memorySize, earlier.memorySize) > Self.smallBytes else { return false }
        if let draft = will?.draft {
            let old: Draft? = earlier.will?.draft
            if draft.payload.count != old?.payload.count || draft.metadata?.headers != old?.metadata?.headers {
                return true
            }
        }
        let sizes = (new: snapshot.memorySize, old: earlier.snapshot.memorySize)
        return max(sizes.new, sizes.old) > Self.smallBytes && Self.sizeClass(sizes.new) != Self.sizeClass(sizes.old)
    }

    /// Rounds a size down to its three highest bits. Like jemalloc, this gives four classes for each doubling.
    private static func sizeClass(_ bytes: Int) -> Int {
        let shift = max(0, Int.bitWidth - bytes.leadingZeroBitCount - 3)
        return (bytes >> shift) << shift
    }

    /// Notes that no connection holds the consumer any more.
    mutating func release(at time: WallTime) {
        if status == .held { (status, since) = (.released, time) }
    }

    mutating func end(at time: WallTime) {
        (status, since, will, snapshot, rights) = (.ended, time, nil, ConsumerSnapshot(), nil)
    }
}

/// The part of a consumer's record that the consumer itself supplies. ``ConsumerDirectory`` fills in the rest.
package struct ConsumerSnapshot: Sendable {
    /// The groups that the consumer has subscribed to. As long as the consumer exists, these groups keep their
    /// messages.
    var groups: [ConsumerKey] = []
    /// An encoded ``ConsumerProgress``; empty for a new consumer.
    package var progress: [UInt8] = []
    /// Whether a closing consumer would lose a message if it returned to its last saved state. This is not stored.
    var hasUnsavedMessage = false

    package init(groups: [ConsumerKey] = [], progress: [UInt8] = []) {
        (self.groups, self.progress) = (groups, progress)
    }

    /// The approximate memory use of a group's key in addition to its text, in bytes.
    private static let groupOverhead = 128

    /// Roughly how many bytes are written when the snapshot is saved.
    var size: Int { groups.reduce(progress.count) { $0 + $1.textSize } }

    fileprivate var memorySize: Int { groups.reduce(progress.count) { $0 + Self.groupOverhead + $1.memorySize } }
}

/// A last will that has passed all checks. Any node can publish it.
package struct StoredWill: Sendable {
    /// The message to publish. It has a message id, so subscribers receive it only once even if two nodes publish it.
    let draft: Draft
    let delay: Duration
    /// The generation that the topic had when the node checked the client's permission. If the topic is later deleted
    /// and created again, the node does not publish the will message to the new topic.
    let generation: UInt32
    /// How the will's user relates to the topic; nil if an older version of Roost wrote the record. Like
    /// ``ConsumerRecord/rights``, this is encoded after the record, so that older versions can ignore it.
    var classes: UserClasses?
    /// The version of the topic when the node checked the client's permission. It is nil if the topic's settings had
    /// never changed, or if an older version of Roost wrote the record. It is encoded after ``classes``.
    var topicVersion: TopicVersion?

    /// A fixed estimate of the memory for the will's session id and message id, in bytes. The real lengths are ignored,
    /// so that the same will always has the same size when a client reconnects.
    private static let idBytes = 128

    fileprivate var memorySize: Int {
        let names = [draft.topic.text, draft.event, draft.key ?? "", draft.publisher].reduce(0) { $0 + $1.utf8.count }
        return draft.memorySize + names + Self.idBytes
    }

    /// Whether the definition of the will's topic has not reached this node yet.
    func isAhead(of ledger: any Ledger) -> Bool {
        generation > (ledger.definition(of: draft.topic)?.generation ?? ledger.deletedGeneration(of: draft.topic))
    }

    /// Publishes the will message, unless its topic is unknown, has been deleted, or no longer lets the user publish.
    /// Throws if the node cannot write at the moment.
    func publish(to ledger: any Ledger) throws(Refusal) {
        guard ledger.deletedGeneration(of: draft.topic) < generation else { return }
        // A fenced node may have outdated permissions, but its ledger would accept the will as an internal record.
        if let reason = ledger.fenceReason { throw .unavailable(reason) }
        // The will's stream may have been merged into a table of the same name.
        guard let entry = ledger.topicEntry(draft.topic), let topic = entry.live, topic.generation == generation,
            topic.kind == .stream
        else { return }
        // This node's mask does not count if it is older than the one that has allowed the will.
        guard isAllowed(in: topic) || topicVersion?.hasNewerSettings(than: entry) == true else { return }
        if draft.isRetained {
            if let refusal = ledger.reserveMemory(for: draft) { throw refusal }
            // Publish the will message even if there is no room to store it as the retained message.
            _ = ledger.retain(draft, generation: generation)
        }
        let draft = draft.with(generation: generation, isAdmitted: draft.isRetained)
        for case .failure(.unavailable(let reason)) in ledger.publish([draft]) { throw .unavailable(reason) }
    }

    private func isAllowed(in topic: TopicDefinition) -> Bool {
        guard var classes else { return true }
        // The user's topic has been merged into another user's topic with the same name.
        if classes.contains(.owner), !topic.hasOwner(draft.publisher) { classes = [] }
        return classes.rights(under: topic.settings.permission).contains(.execute)
    }
}

// MARK: Encoding

extension ConsumerRecord {
    private static let formatVersion: UInt8 = 1
    /// How many characters of a name a row shows to operators. These copies do not count towards the storage limits,
    /// and JSON needs up to six bytes for a character.
    private static let shownLength = 100

    /// The consumer's row in the table `$consumers`, as JSON. Nodes read only the field `record`. The other fields are
    /// there for operators to read.
    var row: [UInt8] {
        var bytes = ByteWriter(reservingCapacity: size + 128)
        encode(into: &bytes)
        bytes.consumerRights(rights)
        will?.encodeCheck(into: &bytes)
        var fields = [("user", account), ("status", "\(status)")]
        switch key {
        case .exclusive(_, let name): fields.append(("consumer", String(decoding: name, as: UTF8.self)))
        case .group(let filter, let name):
            fields += [("group", String(decoding: name, as: UTF8.self)), ("topic", filter.text)]
        }
        var writer = JSONWriter()
        writer.beginObject()
        for (name, value) in fields {
            writer.key(name)
            writer.string(value.excerpt(Self.shownLength))
        }
        writer.key("record")
        writer.string(base64URLEncode(bytes.bytes))
        writer.endObject()
        return writer.bytes
    }

    /// Decodes the value of a row; nil if it contains no record that this build can read.
    ///
    /// - Parameter previous: returns a consumer's previous record, whose filters need not be parsed again.
    init?(row: [UInt8], after previous: (ConsumerKey) -> ConsumerRecord?) {
        do {
            guard let text = try JSONView(parsing: row)["record"]?.string, let bytes = base64URLDecode(text.utf8)
            else { return nil }
            var reader = ByteReader(bytes)
            try self.init(from: &reader, after: previous)
            if !reader.isAtEnd { rights = try reader.consumerRights() }
            if !reader.isAtEnd { will?.classes = UserClasses(rawValue: try reader.u8()) }
            if !reader.isAtEnd { will?.topicVersion = try TopicVersion.decode(from: &reader) }
        } catch {
            return nil
        }
    }

    func encode(into writer: inout ByteWriter) {
        writer.u8(Self.formatVersion)
        writer.consumerKey(key)
        writer.string(account)
        writer.varint(version.term)
        writer.origin(version.writer)
        writer.varint(version.revision)
        writer.varint(generation)
        writer.u8(status.rawValue)
        writer.u64(UInt64(bitPattern: since.milliseconds))
        writer.duration(expiry)
        writer.optional(will) { $1.encode(into: &$0) }
        writer.list(snapshot.groups) { $0.consumerKey($1) }
        writer.lengthPrefixed(snapshot.progress)
    }

    init(
        from reader: inout ByteReader, after previous: (ConsumerKey) -> ConsumerRecord? = { _ in nil }
    ) throws(FormatError) {
        let format = try reader.u8()
        guard format == Self.formatVersion else { throw .unknownVersion(found: format, known: Self.formatVersion) }
        key = try reader.consumerKey()
        account = try reader.string()
        version = Version(term: try reader.ordinal(), writer: try reader.origin(), revision: try reader.ordinal())
        generation = try reader.ordinal()
        status = try reader.enumeration()
        since = WallTime(milliseconds: Int64(bitPattern: try reader.u64()))
        expiry = try reader.duration()
        will = try reader.flag() ? StoredWill(from: &reader) : nil
        let known = KnownFilters(of: previous(key)?.snapshot.groups ?? [])
        for _ in try reader.listIndices() { snapshot.groups.append(try reader.consumerKey(reusing: known)) }
        snapshot.progress = Array(try reader.lengthPrefixed())
    }
}

extension StoredWill {
    /// Writes the fields that follow the record, if the will has them: ``classes``, and then ``topicVersion``.
    func encodeCheck(into writer: inout ByteWriter) {
        guard let classes else { return }
        writer.u8(classes.rawValue)
        topicVersion?.encode(into: &writer)
    }

    fileprivate func encode(into writer: inout ByteWriter) {
        writer.string(draft.topic.composedIfValid.text)
        writer.string(draft.event)
        writer.optional(draft.key) { $0.string($1) }
        for text in [draft.publisher, draft.source, draft.messageID ?? ""] { writer.string(text) }
        writer.optional(draft.timeToLive) { $0.duration($1) }
        writer.lengthPrefixed(draft.payload)
        writer.optional(draft.metadata) { $1.encode(into: &$0) }
        writer.duration(delay)
        writer.varint(UInt64(generation))
    }

    fileprivate init(from reader: inout ByteReader) throws(FormatError) {
        draft = try Draft(
            topic: reader.topicName(), event: reader.string(), key: reader.flag() ? reader.string() : nil,
            publisher: reader.string(), source: reader.string(), messageID: reader.string(),
            timeToLive: reader.flag() ? reader.duration() : nil, payload: Array(reader.lengthPrefixed()),
            metadata: reader.flag() ? MessageMetadata.decode(from: &reader) : nil)
        delay = try reader.duration()
        generation = try reader.generation()
    }
}
