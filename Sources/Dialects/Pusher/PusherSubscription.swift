import Broker
import Model

/// A connection's subscription to one channel.
///
/// Most channels need a single command. Cache and presence channels take more steps:
///
/// 1. Subscribe with a condition that no message meets. This yields the topic's current position and starts the
///    notifications about members, but delivers no messages yet.
/// 2. In a cache channel, find the last event before that position.
/// 3. In a presence channel, list the members, and check that there is room for another one.
/// 4. Subscribe again without the condition. In a cache channel, start at the position from step 1. In a presence
///    channel, join as a member.
///
/// With these steps, the client gets the confirmation first, then the cached event, and then each later event exactly
/// once.
struct PusherSubscription {
    let channel: PusherChannel
    /// The client's identity as a member; nil unless the channel is a presence channel.
    let identity: MemberIdentity?
    /// Identifies this subscription in the broker's replies. The channel alone is not enough, because a late reply may
    /// belong to an earlier subscription to the same channel.
    let number: UInt32
    private let app: PusherApp
    /// Whether the client is already subscribed to this channel, and has asked to subscribe again.
    private let isRepeated: Bool
    /// The state that is needed only during setup; nil once the subscription is confirmed.
    private var setup: Setup? = Setup()

    /// The state that is needed only during setup. It is a class, so that setting `setup` to nil frees its memory.
    private final class Setup {
        var stage = Stage.reserving
        var position: Cursor?
        var cache: PusherCacheSearch?
        var members: Members?
    }

    /// The other users in a presence channel, in the order in which they joined.
    private struct Members {
        /// The approximate memory of a member without its state.
        private static let overhead = 2 * MemoryLayout<MemberIdentity>.stride

        private var users = ArrivalList<String>()
        private var states: [String: [UInt8]] = [:]
        private(set) var byteCount = 0

        init(_ members: [MemberIdentity]) { for member in members { insert(member) } }

        var all: [MemberIdentity] { users.map { MemberIdentity(user: $0, state: states[$0] ?? []) } }

        mutating func insert(_ member: MemberIdentity) {
            guard users.append(member.user) else { return }
            states[member.user] = member.state
            byteCount += Self.overhead + member.state.count
        }

        mutating func remove(_ user: String) {
            guard let state = states.removeValue(forKey: user) else { return }
            users.remove(user)
            byteCount -= Self.overhead + state.count
        }
    }

    private enum Stage { case reserving, searchingCache, listingMembers, joining }

    /// What to do after a reply.
    enum Progress {
        case run(Command)
        /// Send these frames. The subscription is live.
        case confirmed([[UInt8]], isCacheMiss: Bool)
    }

    init(
        _ channel: PusherChannel, as identity: MemberIdentity?, number: UInt32, of app: PusherApp, isRepeated: Bool
    ) {
        (self.channel, self.identity, self.number) = (channel, identity, number)
        (self.app, self.isRepeated) = (app, isRepeated)
    }

    /// The size in bytes of the data that is held until the subscription is confirmed: the members' states and the
    /// cached event.
    var heldBytes: Int {
        guard let setup else { return 0 }
        return (setup.members?.byteCount ?? 0) + (setup.cache?.found?.payloadCount ?? 0)
    }

    var isConfirmed: Bool { setup == nil }

    /// Returns the first command to send to the broker to set up this subscription.
    mutating func start() -> Command {
        guard let setup else { preconditionFailure("the subscription has not started") }
        guard !isRepeated, channel.isCache || identity != nil else { return nextCommand(setup) }
        var subscribe = Self.subscribe(to: channel)
        subscribe.conditions = [.anyEvent([])]
        subscribe.channel.occupancy.remove(.counted)
        return .subscribe(subscribe)
    }

    /// Continues to set up the subscription, using the broker's reply to the previous step. Returns nil if no reply was
    /// expected.
    mutating func advance(with reply: Reply, at now: WallTime) throws(PusherError) -> Progress? {
        guard let setup else { return nil }
        switch (setup.stage, reply) {
        case (.searchingCache, _): setup.cache?.examine(reply, at: now)
        case (_, .refused(let refusal)): throw PusherError(ofSubscription: refusal)
        case (.reserving, .subscribed(_, let cursors, _, _)):
            guard channel.isCache else { break }
            setup.position = cursors.first?.cursor
            setup.cache = PusherCacheSearch(channel.topic, through: setup.position)
        case (.listingMembers, .presence(_, let list)): setup.members = Members(try otherMembers(in: list))
        case (.joining, .subscribed):
            self.setup = nil
            return confirmation(setup)
        default: return nil
        }
        return .run(nextCommand(setup))
    }

    private func nextCommand(_ setup: Setup) -> Command {
        if let read = setup.cache?.nextRead {
            setup.stage = .searchingCache
            return read
        }
        if identity != nil, setup.members == nil {
            setup.stage = .listingMembers
            return .presence(channel.topic)
        }
        setup.stage = .joining
        var subscribe = Self.subscribe(to: channel)
        subscribe.since = setup.position.map { .start(.cursor($0)) }
        if let identity {
            subscribe.presence = .member
            subscribe.channel.identity = identity
        } else if app.settings.reportsCounts, channel.kind != .user {
            subscribe.channel.occupancy.insert(.observesCount)
        }
        return .subscribe(subscribe)
    }

    /// Returns the basic subscribe command for a channel that the client is authorized for. The command never creates a
    /// topic.
    static func subscribe(to channel: PusherChannel) -> Command.Subscribe {
        var subscribe = Command.Subscribe(filters: [TopicFilter(channel.topic)])
        subscribe.channel.missingTopic = .wait
        subscribe.channel.grant = channel.takesClientEvents ? [.read, .write, .create] : .read
        if channel.kind != .public { subscribe.channel.grant.insert(.signed) }
        subscribe.channel.occupancy = channel.kind == .presence ? [.counted, .observesUsers] : .counted
        return subscribe
    }

    private func otherMembers(in list: PresenceList) throws(PusherError) -> [MemberIdentity] {
        guard list.members.count == list.count else { throw .limitReached("the channel has too many connections") }
        let users = list.pusherMembers
        let others = users.filter { isOther($0.user) }
        let limit = app.settings.limits.presenceMembers
        guard others.count < max(limit, users.count) else {
            throw .limitReached("the channel is full: it may have at most \(limit) members")
        }
        return others
    }

    private func confirmation(_ setup: Setup) -> Progress {
        let members: [MemberIdentity]? = identity.map { (setup.members?.all ?? []) + [$0] }
        let success = PusherFrames.subscribed(channel.name, members: members)
        guard let cache = setup.cache else { return .confirmed([success], isCacheMiss: false) }
        let cached = cache.found?.message.map { PusherFrames.event($0, in: channel.name) }
        return .confirmed([success, cached ?? PusherFrames.cacheMiss(channel.name)], isCacheMiss: cached == nil)
    }

    /// Returns the frames that tell the client that a user has joined or left.
    ///
    /// While the subscription is being set up, this method updates the list of members that the client will receive
    /// with the confirmation. During that time it returns no frames, unless the client was already subscribed to the
    /// channel (`isRepeated`).
    mutating func frames(for event: PresenceEvent) -> [[UInt8]] {
        var frames: [[UInt8]] = []
        if let user = event.departedUser, isOther(user) {
            setup?.members?.remove(user)
            frames.append(PusherFrames.memberRemoved(user, from: channel.name))
        }
        if event.isNewUser, isOther(event.entry.user) {
            setup?.members?.insert(MemberIdentity(user: event.entry.user, state: event.entry.state))
            frames.append(PusherFrames.memberAdded(event.entry, to: channel.name))
        }
        return isConfirmed || isRepeated ? frames : []
    }

    private func isOther(_ user: String) -> Bool { !user.isEmpty && user != identity?.user }
}

extension PresenceList {
    /// The distinct users in the list, in the order in which they joined. Anonymous members, which can join only
    /// through other protocols, are left out.
    var pusherMembers: [MemberIdentity] {
        var seen: Set<String> = [""]
        return members.filter { seen.insert($0.entry.user).inserted }
            .map { MemberIdentity(user: $0.entry.user, state: $0.entry.state) }
    }
}
