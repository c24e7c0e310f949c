import Model

/// Decides which connection may process its postponed input next.
///
/// Connections wait in ``CostClasses``, which rely on estimates. Once a turn has proved slow, all connections of its
/// owner move to a second set of classes. Each set gets half of the time. So an owner cannot delay others with one slow
/// turn in every class.
package struct InputQueue<Owner: Hashable, Connection> {
    /// A turn of this length or more is slow.
    private static var slowTurn: Duration { .milliseconds(10) }
    /// The queue forgets the slow owners after this much work. This also limits their number.
    private static var period: Duration { .seconds(5) }

    private typealias Entry = (connection: Connection, owner: Owner, cost: Duration)

    private var normal = CostClasses<Owner, Entry>()
    private var slow = CostClasses<Owner, Entry>()
    private var slowOwners = Set<Owner>()
    private var timeInPeriod = Duration.zero
    /// How much more time `normal` has used than `slow`. An empty set cannot save up time.
    private var lead = Duration.zero
    /// The owner of the current turn; nil if the turn came from `slow`.
    private var currentOwner: Owner?

    package init() {}

    package var isEmpty: Bool { normal.isEmpty && slow.isEmpty }

    /// - Parameter cost: the expected time to process the connection's input.
    package mutating func append(_ connection: Connection, from owner: Owner, cost: Duration) {
        normal.append((connection, owner, cost), from: owner, cost: cost)
    }

    /// Removes and returns the connection that runs next. After the connection has run, pass the elapsed time to
    /// ``count(_:)``.
    package mutating func next() -> Connection? {
        // Keep a negative lead, because more connections of the slow owners may still be in `normal`.
        if slow.isEmpty { lead = min(lead, .zero) }
        if lead <= .zero {
            while let entry = normal.next() {
                guard slowOwners.contains(entry.owner) else {
                    currentOwner = entry.owner
                    return entry.connection
                }
                slow.append(entry, from: entry.owner, cost: entry.cost)
            }
            lead = .zero
        }
        currentOwner = nil
        return slow.next()?.connection
    }

    package mutating func count(_ time: Duration) {
        timeInPeriod += time
        if timeInPeriod >= Self.period { (slowOwners, timeInPeriod) = ([], .zero) }
        if let currentOwner {
            normal.count(time)
            lead += time
            if time >= Self.slowTurn { slowOwners.insert(currentOwner) }
        } else {
            slow.count(time)
            lead -= time
        }
    }
}

/// Orders waiting connections by their expected cost.
///
/// The *cost* of a connection is the expected time to process its input. Connections with a similar cost form a class.
/// Every class gets the same share of time. So a cheap request does not wait for thousands of costly ones, and costly
/// ones still make progress.
///
/// A client can make costly input look cheap, for example by compressing it. So within a class, the owners of the
/// connections take turns. Opening more connections does not give an owner more turns.
private struct CostClasses<Owner: Hashable, Connection> {
    /// The highest processing time that still falls into the cheapest cost class. The limit doubles with each class (64
    /// µs, 128 µs, and so on). The last class has no limit.
    private static var lowestCost: Duration { .microseconds(64) }
    private static var classCount: Int { 16 }

    private struct CostClass {
        var waiting = RoundRobin<Owner, Connection>()
        var timeUsed = Duration.zero
    }

    private var classes = Array(repeating: CostClass(), count: classCount)
    /// An index into `classes`: the cost class of the connection that ``next()`` returned most recently.
    private var current = 0
    /// The lowest `timeUsed` in `classes`. Only classes with waiting connections are considered. ``next()`` updates
    /// this value.
    private var baseline = Duration.zero

    var isEmpty: Bool { classes.allSatisfy { $0.waiting.isEmpty } }

    mutating func append(_ connection: Connection, from owner: Owner, cost: Duration) {
        let multiple = max(0, cost.nanoseconds / Self.lowestCost.nanoseconds)
        let index = min(multiple.bitWidth - multiple.leadingZeroBitCount, Self.classCount - 1)
        // A cost class uses no time while it is empty. Raise its `timeUsed` to the lowest value among the busy classes
        // (`baseline`). Otherwise, this class would get every turn until it had caught up with them.
        if classes[index].waiting.isEmpty { classes[index].timeUsed = max(classes[index].timeUsed, baseline) }
        classes[index].waiting.append(connection, from: owner)
    }

    /// Removes and returns the connection that runs next. After the connection has run, pass the elapsed time to
    /// ``count(_:)``.
    mutating func next() -> Connection? {
        var best: Int?
        for index in classes.indices where !classes[index].waiting.isEmpty {
            if best.map({ classes[index].timeUsed < classes[$0].timeUsed }) ?? true { best = index }
        }
        guard let index = best else { return nil }
        (current, baseline) = (index, classes[index].timeUsed)
        return classes[index].waiting.next()
    }

    mutating func count(_ time: Duration) { classes[current].timeUsed += time }
}

/// How much time the loop has recently spent on one connection's input. The value halves every second.
struct RecentUsage {
    private var microseconds: UInt32 = 0
    private var second: UInt32 = 0

    func time(at now: MonotonicTime) -> Duration { .microseconds(microseconds >> (Self.second(of: now) &- second)) }

    mutating func add(_ time: Duration, at now: MonotonicTime) {
        microseconds = UInt32(clamping: (self.time(at: now) + time).nanoseconds / 1_000)
        second = Self.second(of: now)
    }

    private static func second(of time: MonotonicTime) -> UInt32 {
        UInt32(truncatingIfNeeded: time.nanoseconds / 1_000_000_000)
    }
}
