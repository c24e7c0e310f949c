/// The cluster's replicated metadata: topics, member nodes and schedules, including those that have been removed.
///
/// The result of merging records does not depend on their order, so all nodes end up with the same registry.
package struct Registry: Equatable, Sendable {
    /// The topics by name. Deleted topics are included too, unless their names have been purged.
    package private(set) var entries = TopicEntries()
    /// The fingerprints (hashes) of deleted topics whose names have been removed from `entries`; nil if no names were
    /// ever removed.
    private var forgotten: ForgottenNames?
    /// The current cluster members, each with the name that it announced most recently.
    package private(set) var members: [NodeID: Member]
    /// The members that an operator has removed. If there are several removal records for one member, the earliest is
    /// kept.
    package private(set) var departed: [NodeID: Departure]
    /// All schedules by id, including removed ones.
    package private(set) var schedules: [String: ScheduleEntry] = [:]
    private var scheduleUsage = ScheduleUsage()
    private var groupLists = GroupLists()

    /// The name that a node announced in its ``MemberRecord``, and the stamp of that record.
    package struct Member: Equatable, Sendable {
        package let name: String
        package let stamp: Stamp
    }

    /// The removal of a node from the cluster.
    package struct Departure: Equatable, Sendable {
        package let record: DepartureRecord
        package let stamp: Stamp
    }

    package init() {
        members = [:]
        departed = [:]
    }

    /// The current definition of a topic; nil if the topic does not exist.
    package func topic(_ name: TopicName) -> TopicDefinition? { entries[name]?.live }

    /// All existing topics, sorted by name.
    package var liveTopics: [TopicDefinition] { sortedEntries.compactMap(\.live) }

    /// The number of existing topics.
    package private(set) var liveCount = 0

    /// The number of topics, excluding system topics (`$…`).
    package private(set) var publicCount = 0

    /// The number of deleted topics whose names are kept.
    package private(set) var deletedCount = 0

    /// Merges a change. Returns the topic's definition before and after it, or nil if the change has no effect.
    @discardableResult
    package mutating func merge(_ change: TopicChange, stamp: Stamp) -> TopicTransition? {
        let shared = groupLists.sharingGroups(of: change)
        return transition(of: change.name) { $0.merge(shared, stamp: stamp) }
    }

    /// Merges another node's entry for a topic name.
    @discardableResult
    package mutating func merge(_ entry: TopicEntry) -> TopicTransition? {
        let shared = groupLists.sharingGroups(of: entry)
        return transition(of: entry.name) { $0.merge(shared) }
    }

    /// If this registry holds a copy that is equal to `definition`, drops the copy and keeps `definition` instead.
    /// Several registries can then share one object, which saves memory.
    package mutating func share(_ definition: TopicDefinition) {
        guard var entry = entries[definition.name] else { return }
        entry.share(definition)
        entries.update(with: entry)
    }

    package mutating func merge(_ member: MemberRecord, stamp: Stamp) {
        guard departed[member.node] == nil else { return }
        if let known = members[member.node], known.stamp >= stamp { return }
        members[member.node] = Member(name: member.name, stamp: stamp)
    }

    /// Merges the removal of a member, which is permanent. Returns whether the registry changed.
    @discardableResult
    package mutating func merge(_ departure: DepartureRecord, stamp: Stamp) -> Bool {
        if let known = departed[departure.node], known.stamp <= stamp { return false }
        departed[departure.node] = Departure(record: departure, stamp: stamp)
        members[departure.node] = nil
        return true
    }

    /// Merges a change of a schedule. Returns whether it changed anything.
    @discardableResult
    package mutating func merge(_ change: ScheduleChange, stamp: Stamp) -> Bool {
        let known = schedules[change.id]
        var entry = known ?? ScheduleEntry(change, stamp: stamp)
        let isNews = entry.merge(change, stamp: stamp)
        // Store the entry even if the schedule itself is unchanged, because the merge may have filled in the entry's
        // `user`.
        schedules[change.id] = entry
        scheduleUsage.replace(known, by: entry, id: change.id)
        return isNews || known == nil
    }

    /// All existing schedules, sorted by creation time.
    package var liveSchedules: [Schedule] { sortedSchedules(scheduleUsage.liveIDs) }

    /// The existing schedules that a user has created, sorted by creation time.
    package func liveSchedules(of user: String) -> [Schedule] {
        sortedSchedules(scheduleUsage.liveIDsOfUsers[user] ?? [])
    }

    private func sortedSchedules(_ ids: Set<String>) -> [Schedule] {
        ids.compactMap { schedules[$0]?.schedule }
            .sorted { ($0.created.milliseconds, $0.id) < ($1.created.milliseconds, $1.id) }
    }

    /// When a schedule was created; zero if the schedule was removed.
    ///
    /// This time can be compared with a topic's creation time. A schedule has a later time than every topic known to
    /// the creating node at that moment. This holds as long as the nodes' clocks differ by less than
    /// ``HybridClock/maximumDrag``.
    package func creationTime(of schedule: Schedule) -> HybridTime {
        guard let entry = schedules[schedule.id], entry.schedule != nil else { return .zero }
        return entry.stamp.time
    }

    /// Returns the limit that a new schedule would exceed; nil if the schedule can be created.
    ///
    /// - Parameters:
    ///   - isOfAdmin: whether the creator is an admin. The limits per user do not apply to admins.
    ///   - replaced: the id of the schedule that the new one replaces.
    package func limit(
        metBy schedule: Schedule, isOfAdmin: Bool, replacing replaced: String? = nil
    ) -> Schedule.Limit? {
        let oldest = WallTime(milliseconds: schedule.created.milliseconds - Schedule.idMemory.milliseconds)
        let (cluster, own) = (scheduleUsage.cluster, scheduleUsage.counts(of: schedule.creator.user))
        var (live, ownLive) = (cluster.live, own.live)
        if let replaced, let old = schedules[replaced]?.schedule {
            live -= 1
            if old.creator.user == schedule.creator.user { ownLive -= 1 }
        }
        if live >= Schedule.Limit.ofCluster.count { return .ofCluster }
        if !isOfAdmin, ownLive >= Schedule.Limit.ofUser.count { return .ofUser }
        if !isOfAdmin, own.ids(since: oldest) >= Schedule.Limit.idsOfUser.count { return .idsOfUser }
        return cluster.ids(since: oldest) >= Schedule.Limit.ids.count ? .ids : nil
    }

    /// All entries, sorted by topic name.
    package var sortedEntries: [TopicEntry] { entries.sorted { $0.name < $1.name } }

    private mutating func transition(of name: TopicName, _ change: (inout TopicEntry) -> Void) -> TopicTransition? {
        let known = entries[name]
        var entry = known ?? entry(name) ?? TopicEntry(name: name)
        let before = entry.live
        if let known { count(known, -1) }
        change(&entry)
        if forgotten != nil, entry.isDeleted {
            entries.remove(name)
            forgotten!.forget(name, ended: entry.ended)
        } else {
            entries.update(with: entry)
            count(entry, 1)
            if known == nil { forgotten?.learn(name) }
        }
        let after = entry.live
        return before == after ? nil : TopicTransition(name: name, before: before, after: after)
    }

    /// Updates the topic counts after an entry was added or removed. The counts are stored, because counting all topics
    /// on demand would block publishes for too long.
    private mutating func count(_ entry: TopicEntry, _ change: Int) {
        if entry.isDeleted { deletedCount += change }
        guard entry.live != nil else { return }
        liveCount += change
        if !entry.name.isSystem { publicCount += change }
    }
}

// The methods that forget (purge) the names of deleted topics.
extension Registry {
    /// Whether the registry has ever started a purge. A purge removes the names of deleted topics from the registry.
    package var isPurged: Bool { forgotten != nil }

    /// The number of deleted topics whose names the registry no longer stores.
    package var forgottenCount: Int { forgotten?.count ?? 0 }

    /// The highest deleted generation of a topic; 0 if none was deleted.
    package func ended(_ name: TopicName) -> UInt32 {
        entries[name]?.ended ?? forgotten?.ended(TopicFingerprint(name)) ?? 0
    }

    /// Returns the entry for a topic name. If the topic was deleted and its entry was purged, returns a minimal entry
    /// with only the last deleted generation number.
    package func entry(_ name: TopicName) -> TopicEntry? {
        if let entry = entries[name] { return entry }
        guard let ended = forgotten?.ended(TopicFingerprint(name)), ended > 0 else { return nil }
        return TopicEntry(name: name, ended: ended)
    }

    /// Merges a purge record. Returns the change to the affected topic's definition; nil if there is none.
    @discardableResult
    package mutating func merge(_ purge: PurgeRecord) -> TopicTransition? {
        forgetDeletedNamesOnce()
        guard case .forgotten(let fingerprint, let generation) = purge else { return nil }
        guard let name = forgotten!.name(fingerprint) else {
            forgotten!.insert(fingerprint, ended: generation)
            return nil
        }
        return transition(of: name) { $0.end(generation) }
    }

    /// Whether the registry already contains the information in this purge record.
    package func knows(_ purge: PurgeRecord) -> Bool {
        guard let forgotten else { return false }
        guard case .forgotten(let fingerprint, let generation) = purge else { return true }
        return (name(in: purge).flatMap { entries[$0]?.ended } ?? forgotten.ended(fingerprint)) >= generation
    }

    /// The name of the deleted topic that a purge record refers to; nil if this registry does not have the name.
    package func name(in purge: PurgeRecord) -> TopicName? {
        guard case .forgotten(let fingerprint, _) = purge else { return nil }
        return forgotten?.name(fingerprint)
    }

    /// The records that tell another node which topic names this node has purged. Purging replaces the names of deleted
    /// topics with hashes. The records are sent in snapshots, so that the receiving node purges the same names.
    package var purges: [PurgeRecord] {
        guard let forgottenTopics else { return [] }
        return [.begun] + Array(forgottenTopics)
    }

    /// The records of ``purges`` that name a topic; nil if the registry has never started a purge.
    package var forgottenTopics: ForgottenTopics? { forgotten?.records }

    /// Forgets the names of all deleted topics. Only the first call has an effect.
    private mutating func forgetDeletedNamesOnce() {
        guard forgotten == nil else { return }
        var names = ForgottenNames()
        var kept = TopicEntries()
        for entry in entries {
            if entry.isDeleted {
                names.forget(entry.name, ended: entry.ended)
            } else {
                names.learn(entry.name)
                kept.update(with: entry)
            }
        }
        forgotten = names
        deletedCount = 0
        entries = kept
    }
}

/// How a topic's definition changed.
package struct TopicTransition: Equatable, Sendable {
    package let name: TopicName
    package let before: TopicDefinition?
    package let after: TopicDefinition?
    /// The offsets that a new topic has already reached on this node. Usually empty.
    ///
    /// Messages can arrive before the record that creates their topic. The cursor then holds their last offsets.
    package let heads: Cursor

    package init(name: TopicName, before: TopicDefinition?, after: TopicDefinition?, heads: Cursor = Cursor()) {
        self.name = name
        self.before = before
        self.after = after
        self.heads = heads
    }
}
