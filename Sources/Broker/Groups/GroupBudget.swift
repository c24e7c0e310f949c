import Model

/// Limits the memory that the queue groups of one event loop use together: their loaded messages, and the pages that
/// they are reading from the log.
///
/// The largest groups unload their messages first, and groups take turns to read. So busy groups can slow down another
/// group, but cannot stop it.
///
/// Groups on memory topics have a separate limit of the same size, because they can lose the messages that they unload.
/// Above that limit, only the user who holds the most must unload, starting with that user's largest groups.
///
/// A group also keeps a small *entry* for each message that waits or is in flight, even if the message is unloaded. The
/// budget counts these entries for each user. If a user has too many, that user's groups take only a few messages at a
/// time, and leave the rest in the log.
///
/// A group without members is *idle*. Its entries are counted separately, so that they do not slow down the user's
/// other groups. If a user's idle groups have too many entries, the oldest of these groups forget theirs.
struct GroupBudget {
    /// Identifies the user whose budget pays for a group's memory. It stores a hash of the user name, because names can
    /// be slow to compare.
    struct Account: Hashable {
        /// A placeholder account for a new group that is not charged to any user yet.
        static let nobody = Account(user: nil)

        private let user: NameHash?

        init(user: String?) { self.user = user.map { NameHash(of: $0) } }

        /// How the deliveries to this user's members are queued for other nodes.
        var traffic: ClientTraffic? { user.map { ClientTraffic(of: $0) } }
    }

    /// How many messages a group may take from its topic.
    struct Allowance {
        /// The most messages that may wait for a member.
        let waiting: Int
        /// The most messages that may be in flight to one member.
        let window: Int
        /// Whether the limits are lower than normal.
        let isReduced: Bool
    }

    /// After this time, an unfinished read no longer counts toward the limit on concurrent reads. A read can take much
    /// longer than this if it waits for a repair or for disk space.
    private static let slowRead: Duration = .seconds(1)
    /// The minimum result of ``fairShare(isOnMemoryTopic:)``, in bytes. Smaller reads from the log are not worthwhile,
    /// because they are hardly any cheaper.
    private static let smallestShare = 8 << 10

    /// A further limit on the loaded bytes while the node is short of memory; otherwise nil.
    var shortageLimit: Int?
    private let normalByteLimit: Int
    private let readLimit: Int
    private let entryLimit: Int
    private let normalAllowance: Allowance
    private let reducedAllowance: Allowance
    /// The entries of the groups that have members.
    private var entries = GroupCharges()
    private var idleEntries = GroupCharges()
    /// The size of the loaded messages of memory topics.
    private var memoryTopicBytes = GroupCharges(order: .largestFirst)
    /// How many bytes of messages from disk topics the groups hold in memory.
    private var diskTopicBytes = 0
    /// The size of each group's loaded messages, for disk topics. A group without loaded messages has no entry.
    private var bytesOfGroups: [GroupKey: Int] = [:]
    /// The groups in `bytesOfGroups`, sorted into buckets by the size of their loaded messages. Each bucket is for
    /// sizes twice as large as the previous bucket.
    private var holders = [ArrivalList<GroupKey>](repeating: ArrivalList(), count: Int.bitWidth + 1)
    /// The running reads, each with the time at which it stops counting toward the limit.
    private var reads: [ReadID: MonotonicTime] = [:]
    private var waitingReaders = ArrivalList<GroupKey>()

    init(settings: ShardSettings.GroupSettings) {
        normalByteLimit = settings.memoryBytes
        readLimit = settings.concurrentReads
        entryLimit = settings.entriesPerUser
        normalAllowance = Allowance(waiting: settings.waiting, window: settings.window, isReduced: false)
        reducedAllowance = Allowance(
            waiting: min(settings.waiting, 8), window: min(settings.window, 2), isReduced: true)
    }

    private var byteLimit: Int { min(normalByteLimit, shortageLimit ?? .max) }

    /// Records how many entries a group has, and charges all of them to `account`.
    mutating func setEntryCount(_ count: Int, of key: GroupKey, isIdle: Bool, chargedTo account: Account) {
        entries.set(isIdle ? 0 : count, of: key, chargedTo: account)
        idleEntries.set(isIdle ? count : 0, of: key, chargedTo: account)
    }

    /// If the account's idle groups (those without members) track too many messages, removes the oldest of these groups
    /// from the budget and returns it. The caller must free that group's entries. Returns nil if the account is within
    /// its limit.
    mutating func nextToForget(of account: Account) -> GroupKey? {
        guard idleEntries.sum(of: account) > entryLimit, let key = idleEntries.removeFirst(of: account) else {
            return nil
        }
        remove(key)
        return key
    }

    /// Returns the current limits for a group that is charged to `account`.
    func allowance(of account: Account) -> Allowance {
        entries.sum(of: account) < entryLimit ? normalAllowance : reducedAllowance
    }

    static func sizeClass(of bytes: Int) -> Int { Int.bitWidth - bytes.leadingZeroBitCount }

    /// The total size of the loaded messages. A message counts once for each group that holds it.
    var loadedBytes: Int { diskTopicBytes + memoryTopicBytes.total }

    /// Records the size of a group's loaded messages.
    mutating func setLoadedBytes(_ bytes: Int, of key: GroupKey, isOnMemoryTopic: Bool, chargedTo account: Account) {
        memoryTopicBytes.set(isOnMemoryTopic ? bytes : 0, of: key, chargedTo: account)
        setDiskTopicBytes(isOnMemoryTopic ? 0 : bytes, of: key)
    }

    private mutating func setDiskTopicBytes(_ bytes: Int, of key: GroupKey) {
        let before =
            (bytes > 0 ? bytesOfGroups.updateValue(bytes, forKey: key) : bytesOfGroups.removeValue(forKey: key)) ?? 0
        diskTopicBytes += bytes - before
        let (old, new) = (Self.sizeClass(of: before), Self.sizeClass(of: bytes))
        guard old != new else { return }
        if before > 0 { holders[old].remove(key) }
        if bytes > 0 { holders[new].append(key) }
    }

    /// Picks a group that must free its loaded messages, and stops counting their bytes. Returns nil if usage is within
    /// `byteLimit`. The limit applies separately to messages from memory topics and messages from disk topics.
    mutating func nextToUnload() -> GroupKey? {
        if memoryTopicBytes.total > byteLimit, let account = memoryTopicBytes.largestAccount() {
            return memoryTopicBytes.removeFirst(of: account)
        }
        guard diskTopicBytes > byteLimit, let key = holders.last(where: { !$0.isEmpty })?.first else { return nil }
        setDiskTopicBytes(0, of: key)
        return key
    }

    /// How many bytes each group could keep if the current groups and one new group shared the memory equally.
    func fairShare(isOnMemoryTopic: Bool) -> Int {
        let groupCount = isOnMemoryTopic ? memoryTopicBytes.groupCount : bytesOfGroups.count
        return max(Self.smallestShare, byteLimit / (groupCount + 1))
    }

    /// Stops counting a group. Its running reads still count.
    mutating func remove(_ key: GroupKey) {
        setDiskTopicBytes(0, of: key)
        memoryTopicBytes.remove(key)
        entries.remove(key)
        idleEntries.remove(key)
        waitingReaders.remove(key)
    }

    /// Registers a new read for a group. If too many reads are running, returns nil and queues the group for
    /// ``nextReader()``.
    mutating func beginRead(for key: GroupKey, _ turn: inout Turn) -> ReadID? {
        guard reads.count < readLimit else {
            waitingReaders.append(key)
            return nil
        }
        let id = turn.newRead(for: .group(key))
        reads[id] = turn.now.monotonic + Self.slowRead
        return id
    }

    mutating func endRead(_ id: ReadID) { reads[id] = nil }

    /// Stops counting slow reads towards the limit on concurrent reads, so that they do not hold up other groups.
    mutating func releaseSlowReads(at now: MonotonicTime) {
        for (id, time) in reads where time <= now { reads[id] = nil }
    }

    /// Returns when the next waiting group may start its read; nil if no group waits. The group may start sooner if a
    /// running read finishes before then.
    func nextReaderTime(at now: MonotonicTime) -> MonotonicTime? {
        guard !waitingReaders.isEmpty else { return nil }
        return reads.count < readLimit ? now : reads.values.min()
    }

    /// Removes and returns the group that has waited longest for a read; nil if no group can start one now.
    mutating func nextReader() -> GroupKey? {
        guard reads.count < readLimit, let key = waitingReaders.first else { return nil }
        waitingReaders.remove(key)
        return key
    }
}
