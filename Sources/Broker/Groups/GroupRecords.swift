import Model

/// The stored progress of all queue groups that use acknowledgements, as read from `$groups`.
///
/// A group uses memory on every node, even if it has no members. So groups expire. To keep a group, a node must
/// regularly *renew* it, by writing the group's record to `$groups` again. This type tracks expiry and renewal, and
/// limits the number of groups per user.
package struct GroupRecords {
    /// The result of merging a record from `$groups`.
    package enum Change {
        /// The record was ignored. It belongs to an earlier topic or group with the same name, or the limit on the
        /// number of groups is reached.
        case none
        /// The existing group with this name had expired and was removed. The record did not create a new group,
        /// because the limit on the number of groups is reached.
        case expired
        /// There is a new group. It replaces an earlier group with the same name, if there was one.
        case created
        /// The record was merged into the progress of a known group.
        case merged(before: GroupRecord, after: GroupRecord)
    }

    private let settings: ShardSettings
    private let origin: Origin
    private var known = KnownGroups()
    /// When to check next whether any group's record must be renewed. While a group has members, its record is renewed
    /// so that the group does not expire.
    private(set) var renewalsAt = MonotonicTime.distantFuture
    private var isRenewalDue = false
    /// The earliest time for the next search for expired groups.
    private var nextSearchAt = MonotonicTime.zero
    /// The local sequence number of the first record that was skipped for lack of room. It must be read again.
    private var firstSkipped: UInt64?
    /// When to check next whether there is room for the skipped records.
    private(set) var roomCheckAt = MonotonicTime.distantFuture

    /// - Parameter origin: this node's id and current epoch.
    package init(settings: ShardSettings, origin: Origin) {
        self.settings = settings
        self.origin = origin
    }

    package var count: Int { known.count }

    /// All groups, sorted.
    var keys: [GroupKey] { known.keys.sorted() }

    /// The groups of one topic, sorted.
    func keys(of topic: TopicName) -> [GroupKey] { known.keys(of: topic).sorted() }

    package subscript(key: GroupKey) -> GroupRecord? { known[key]?.record }

    /// Looks up a group; nil if it is unknown or belongs to another generation of the topic.
    func group(_ key: GroupKey, generation: UInt32) -> KnownGroup? {
        known[key].flatMap { $0.record.generation == generation ? $0 : nil }
    }

    /// Whether a message was already acknowledged or abandoned, on any node.
    func isSettled(_ offset: UInt64, of partition: Partition, _ key: GroupKey) -> Bool {
        known[key]?.record.isSettled(offset, of: partition) == true
    }

    /// Checks whether a user may create a group. Returns nil if the user may, or if the group already exists.
    func refusal(of key: GroupKey, to user: String, isManager: Bool, isAdmin: Bool) -> Refusal? {
        known.refusal(of: key, to: user, isManager: isManager, isAdmin: isAdmin, within: settings)
    }

    mutating func addPending(_ key: GroupKey, of user: String, sequence: UInt64) {
        known.addPending(key, of: user, sequence: sequence)
    }

    mutating func removePending(through sequence: UInt64) { known.removePending(through: sequence) }

    // MARK: Merging

    /// Counts a record that has arrived in `$groups`. Returns true if it is time to renew old records.
    ///
    /// `$groups` keeps only its newest records. So an old record that is still needed must be renewed (written again)
    /// before it is dropped.
    package mutating func countArrival() -> Bool {
        known.recordCount += 1
        guard known.recordCount % (settings.groups.refreshInterval / 10) == 0 else { return false }
        isRenewalDue = true
        return true
    }

    /// Merges a record that a node has written to `$groups`.
    ///
    /// - Parameters:
    ///   - item: the message that contains the record.
    ///   - hasMembers: whether the group has members on any node.
    package mutating func merge(
        _ record: GroupRecord, from item: Sequenced, hasMembers: Bool, _ topics: Topics, at now: MonotonicTime
    ) -> Change {
        let key = record.key
        // If the existing group has expired, this record starts a new group with the same name.
        let hasExpired = isExpired(key, hasMembers: hasMembers, at: item.record.time.wall, topics)
        if hasExpired { known[key] = nil }
        guard var group = known[key], group.record.generation >= record.generation else {
            guard known[key] != nil || known.hasRoomForMerged(within: settings) else {
                firstSkipped = min(firstSkipped ?? .max, item.sequence)
                return hasExpired ? .expired : .none
            }
            known[key] = KnownGroup(
                record: record, sequence: item.sequence, isOwn: item.record.origin == origin,
                mark: known.recordCount, lastUsed: now, lastRecordTime: item.record.time.wall)
            return .created
        }
        guard group.record.generation == record.generation else { return .none }
        // The log can still have records of an expired group with this name. They would move the new group's start.
        if item.sequence < group.sequence, record.user != nil {
            let age = group.lastRecordTime.milliseconds - item.record.time.wall.milliseconds
            if age > lifetime(of: record, topics).milliseconds { return .none }
        }
        let before = group.record
        group.record.merge(record)
        group.mark = known.recordCount
        group.lastRecordTime = max(group.lastRecordTime, item.record.time.wall)
        known[key] = group
        return .merged(before: before, after: group.record)
    }

    // MARK: Skipped records

    /// The time between two checks for room, and so the shortest break between two reads of the skipped records.
    private static let roomCheckInterval: Duration = .seconds(5)

    /// Schedules a check for room, if records were skipped.
    ///
    /// - Returns: when the check is due; nil if none is needed, or if one was scheduled already.
    mutating func scheduleRoomCheck(at now: MonotonicTime) -> MonotonicTime? {
        guard firstSkipped != nil, roomCheckAt == .distantFuture else { return nil }
        roomCheckAt = now + Self.roomCheckInterval
        return roomCheckAt
    }

    /// Returns true if it is time to check for room. The caller must then schedule the next check.
    mutating func startRoomCheck(at now: MonotonicTime) -> Bool {
        guard roomCheckAt <= now else { return false }
        roomCheckAt = .distantFuture
        return true
    }

    /// If there is room for skipped records, returns the local sequence number after which the caller must read.
    ///
    /// Reading from the beginning would not work: the same expired groups could use up the room every time.
    mutating func startRereading() -> UInt64? {
        guard let first = firstSkipped, known.hasRoomForMerged(within: settings) else { return nil }
        firstSkipped = nil
        // The read can bring back expired groups. Allow a search for them as soon as it ends.
        nextSearchAt = .zero
        return first - 1
    }

    // MARK: Expiry

    mutating func remove(_ key: GroupKey) { known[key] = nil }

    /// Removes the groups of a deleted topic. Keeps those of later generations, whose records have arrived early.
    mutating func removeAll(of topic: TopicName, through generation: UInt32) {
        for key in known.keys(of: topic) where known[key]!.record.generation <= generation { known[key] = nil }
    }

    /// Removes and returns the expired groups, at most once a second. This includes groups whose topic was deleted
    /// before its definition reached this node.
    ///
    /// - Parameter members: the members of all groups. A group with members does not expire.
    package mutating func removeExpired(_ members: GroupMembers, _ topics: Topics, _ ledger: any Ledger, at now: Now)
        -> [GroupKey]
    {
        guard nextSearchAt <= now.monotonic else { return [] }
        nextSearchAt = now.monotonic + .seconds(1)
        let expired = known.keys.filter { key in
            known[key]!.record.isOfDeletedTopic(topics, ledger)
                || isExpired(key, hasMembers: members[key] != nil, at: now.wall, topics)
        }
        for key in expired { known[key] = nil }
        return expired
    }

    /// Whether a group has expired: it has no members, and its newest record is too old.
    package func isExpired(_ key: GroupKey, hasMembers: Bool, at time: WallTime, _ topics: Topics) -> Bool {
        guard let group = known[key], group.record.user != nil, !hasMembers else { return false }
        return time.milliseconds - group.lastRecordTime.milliseconds > lifetime(of: group.record, topics).milliseconds
    }

    /// How long a group is kept after its record was last written. A group that has never acknowledged or abandoned a
    /// message gets the shorter `unusedLifetime`, unless the topic's owner created it or is not known yet.
    private func lifetime(of record: GroupRecord, _ topics: Topics) -> Duration {
        guard let topic = topics[record.key.topic]?.definition, topic.generation == record.generation else {
            return settings.groups.lifetime
        }
        return record.isUnused && record.user != topic.owner ? settings.groups.unusedLifetime : settings.groups.lifetime
    }

    // MARK: Renewals

    /// Whether it is time to write a group's record again, so that the group does not expire. That is the case once
    /// half of the group's lifetime has passed.
    ///
    /// Always false for a group that an older version of Roost created. Such a group has no `user` and never expires.
    func needsRenewal(_ group: KnownGroup, at time: WallTime, _ topics: Topics) -> Bool {
        guard group.record.user != nil else { return false }
        let age = time.milliseconds - group.lastRecordTime.milliseconds
        return age >= lifetime(of: group.record, topics).milliseconds / 2
    }

    /// Schedules the next check for group records that must be renewed. The check comes early enough that no record
    /// expires first.
    ///
    /// - Returns: when the check is due; nil if one was scheduled already.
    mutating func scheduleRenewals(at now: MonotonicTime) -> MonotonicTime? {
        guard renewalsAt == .distantFuture else { return nil }
        renewalsAt = now + settings.groups.unusedLifetime / 4
        return renewalsAt
    }

    /// Returns true if it is time to check which group records must be renewed. The caller must then schedule the next
    /// check.
    mutating func startScheduledRenewals(at now: MonotonicTime) -> Bool {
        guard renewalsAt <= now else { return false }
        renewalsAt = .distantFuture
        isRenewalDue = true
        return true
    }

    /// Returns the groups among `keys` whose records must be renewed, which means written to `$groups` again. Without
    /// renewal, a record eventually expires, or newer records push it out of `$groups`. Groups that have had no members
    /// for a long time are not renewed.
    ///
    /// Returns an empty array if it is not yet time to check.
    package mutating func dueRenewals(
        of keys: some Collection<GroupKey>, _ members: GroupMembers, _ topics: Topics, at now: Now
    ) -> [GroupKey] {
        guard isRenewalDue else { return [] }
        isRenewalDue = false
        return keys.sorted().filter { key in
            guard let group = known[key] else { return false }
            let hasMembers = members[key] != nil
            if hasMembers { known[key]!.lastUsed = now.monotonic }
            let isCrowdedOut =
                known.recordCount - group.mark > settings.groups.refreshInterval
                && now.monotonic - known[key]!.lastUsed < lifetime(of: group.record, topics)
            return isCrowdedOut || hasMembers && needsRenewal(group, at: now.wall, topics)
        }
    }
}

/// Reads `$groups` from the log: at startup, when its definition arrives after some of its records, or when there is
/// room for records that were skipped.
struct GroupRecordReader {
    private let settings: ShardSettings
    /// Whether all records that existed at the start have been read.
    private(set) var isFinished = false
    private var read: ReadID?
    private var cursor = Cursor()
    private var after: UInt64
    private let through: UInt64

    /// - Parameters:
    ///   - after: the local sequence number after which the reader starts.
    ///   - through: the local sequence number that the reader must reach.
    init(settings: ShardSettings, after: UInt64 = 0, through: UInt64 = 0) {
        self.settings = settings
        self.after = after
        self.through = through
    }

    /// After the last page: whether some of the wanted records were not in the log yet.
    var isWaitingForLog: Bool { after < through }

    /// Whether the most recent read failed or ended early. If so, the caller must resume the reader.
    var isStopped: Bool { !isFinished && read == nil }

    /// Requests the next page, unless a read is running.
    mutating func readNext(_ topics: Topics, _ turn: inout Turn) {
        guard read == nil, let generation = topics[GroupRecord.topic]?.definition.generation else { return }
        let id = turn.newRead(for: .groupRecords)
        read = id
        turn.emit(
            .read(
                id,
                TopicRead(
                    topic: GroupRecord.topic, generation: generation,
                    mode: .following(cursor: cursor, after: after, through: topics.deliveredThrough),
                    messageLimit: settings.reads.pageMessages, byteLimit: settings.reads.pageBytes)))
    }

    /// Notes that the requested page has arrived, or that the read has failed. Returns false for an outdated read.
    mutating func endRead(_ id: ReadID) -> Bool {
        guard read == id else { return false }
        read = nil
        return true
    }

    mutating func advance(past page: TopicPage) { (cursor, after) = (page.cursor, max(after, page.reached)) }

    mutating func markAtEnd() { isFinished = true }
}
