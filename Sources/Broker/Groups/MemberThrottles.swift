import Model

/// A group member whose deliveries ``MemberThrottles`` can limit.
protocol ThrottledAssignee: Assignee {
    /// How many messages the throttle allows in flight: 0 during a pause, and `Int.max` if it sets no limit.
    var throttledWindow: Int { get set }
}

/// Limits the deliveries to the members of one group that have declined a message.
///
/// Such a member is paused. If it keeps declining, its pauses get longer, and its window reopens in steps, as in TCP's
/// slow start. Otherwise, a member that has no room would keep the nodes busy with deliveries that it must decline.
struct MemberThrottles {
    private struct Throttle {
        /// The number of recent pauses.
        var pauses: Int
        let pauseEnd: MonotonicTime
        /// How many more messages the window allows when it grows next; nil for a full window.
        var step: Int?
    }

    /// Earlier pauses no longer count after this long without one.
    private static let resetInterval: Duration = .seconds(30)
    /// How often the pause can double: from 200 ms to 6.4 s.
    private static let maximumDoublings = 5

    private var throttles: [String: Throttle] = [:]
    /// When each throttled member's window grows next.
    private var deadlines = DeadlineQueue<String>()

    /// When to call ``growWindows(of:at:_:)``; the distant future if no member is throttled.
    var nextDeadline: MonotonicTime { deadlines.next }

    /// Pauses a member that has declined a message, unless it is paused already.
    mutating func pause<Member: ThrottledAssignee>(
        _ session: String, of members: inout LoadBalancer<Member>, at now: MonotonicTime,
        _ settings: ShardSettings.GroupSettings
    ) {
        guard let window = members[session]?.throttledWindow, window > 0 else { return }
        var earlier = 0
        if let last = throttles[session], now - last.pauseEnd < Self.resetInterval { earlier = last.pauses }
        let factor: Int = 1 << min(max(0, earlier - 1), Self.maximumDoublings)
        let end: MonotonicTime = now + settings.pause * factor
        throttles[session] = Throttle(pauses: earlier + 1, pauseEnd: end, step: earlier == 0 ? nil : 1)
        deadlines.schedule(session, at: end)
        members.edit(session) { $0.throttledWindow = 0 }
    }

    /// Notes that a member has completed a message. This speeds up a slow start, and makes the next pause short again.
    ///
    /// - Returns: false if the member has never been throttled, so that nothing has changed.
    @discardableResult mutating func acknowledged<Member: ThrottledAssignee>(
        by session: String, of members: inout LoadBalancer<Member>
    ) -> Bool {
        guard !throttles.isEmpty, throttles[session] != nil else { return false }
        throttles[session]?.pauses = 1
        members.edit(session) { member in
            if member.throttledWindow > 0, member.throttledWindow < Int.max { member.throttledWindow += 1 }
        }
        return true
    }

    /// Ends the pauses that are over, and takes the next step of each slow start that is due.
    ///
    /// - Returns: the members whose windows may have grown.
    @discardableResult mutating func growWindows<Member: ThrottledAssignee>(
        of members: inout LoadBalancer<Member>, at now: MonotonicTime, _ settings: ShardSettings.GroupSettings
    ) -> [String] {
        let due: [String] = deadlines.removeDue(at: now)
        for session in due {
            guard let step = throttles[session]?.step, step < settings.window else {
                members.edit(session) { $0.throttledWindow = .max }
                continue
            }
            members.edit(session) { $0.throttledWindow = max($0.throttledWindow, $0.load + step) }
            throttles[session]?.step = 4 * step
            deadlines.schedule(session, at: now + settings.pause)
        }
        return due
    }

    /// Forgets a member that has left.
    mutating func remove(_ session: String) {
        throttles[session] = nil
        deadlines.cancel(session)
        throttles.shrinkIfSparse()
        deadlines.shrinkIfSparse()
        if throttles.isEmpty { self = MemberThrottles() }  // frees the spare capacity
    }
}
