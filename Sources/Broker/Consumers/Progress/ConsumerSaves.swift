import Model

/// Decides when a durable consumer stores its progress. Only one save is in flight at a time. Changes during a save
/// go into the next save.
package struct ConsumerSaves {
    /// An action to run once a save has been replicated.
    package enum Action {
        case reply(ConsumerReply, RequestReference)
        /// Lets the consumer send its exactly-once deliveries, up to this serial number.
        case send(through: UInt64)
        case release(PendingDelivery.ID)
        /// Tells a group's members that the group has started. This happens only after the group's starting position is
        /// saved.
        case admitMembers
    }

    /// The delay before a save that is not urgent. A large record waits longer: one more second for each full 64 KiB.
    private static let lazyDelay: Duration = .seconds(1)
    private static let retryDelay: Duration = .seconds(1)
    /// The minimum time between two saves: 25 ms for every full 64 KiB that the earlier save wrote.
    /// Without this delay, many tiny requests could make every node store a large record again and again.
    private static let spacing: Duration = .milliseconds(25)

    private let id: ConsumerID
    private var dueAt = MonotonicTime.distantFuture
    private var waiting: [Action] = []
    /// The actions to run when the current save has been replicated; nil if no save is in progress.
    private var inFlight: [Action]?
    /// The size of the state at the last attempt to save it, in bytes.
    private(set) var lastSize = 0
    private var earliest = MonotonicTime.zero
    /// The encoder of the current save, between two of its steps.
    @Indirect var encoder: ProgressEncoder?

    package init(of id: ConsumerID) { self.id = id }

    var isInFlight: Bool { inFlight != nil }

    /// The requests whose replies are still waiting for a save.
    package var requests: [RequestReference] {
        ((inFlight ?? []) + waiting).compactMap { if case .reply(_, let request) = $0 { request } else { nil } }
    }

    /// Schedules a delayed save. Use it for progress that does not have to be stored at once.
    package mutating func noteProgress(_ turn: inout Turn) {
        guard dueAt == .distantFuture else { return }
        schedule(at: turn.now.monotonic + Self.lazyDelay * (1 + lastSize >> 16), &turn)
    }

    /// Arranges for the consumer's state to be saved after the event loop has handled its current inputs. If the state
    /// is large, it may be saved later than that.
    package mutating func saveSoon(then action: Action? = nil, _ turn: inout Turn) {
        if let action { waiting.append(action) }
        schedule(at: turn.now.monotonic, &turn)
    }

    /// Starts a save. Changes from now on go into the next one.
    ///
    /// - Parameter serial: the serial number of the last delivery that the save includes.
    package mutating func started(through serial: UInt64) {
        (inFlight, waiting, dueAt) = (waiting + [.send(through: serial)], [], .distantFuture)
    }

    /// Notes how many bytes the current save has encoded, when it has finished encoding or has given up.
    package mutating func encoded(size: Int, at now: MonotonicTime) {
        lastSize = size
        postponeNext(until: now + Self.spacing * (size >> 16))
    }

    /// Makes the next save of the consumer's state wait at least until `time`.
    mutating func postponeNext(until time: MonotonicTime) {
        (earliest, dueAt) = (max(earliest, time), max(dueAt, time))
    }

    /// Notes that the consumer's saved state has been replicated. Returns the actions that were waiting for this.
    package mutating func succeeded(_ turn: inout Turn) -> [Action] {
        turn.schedule(.consumer(id, .save), at: dueAt)
        return inFlight.take() ?? []
    }

    /// Notes that the current save has failed, and schedules another attempt. Returns the requests that must be
    /// refused.
    package mutating func failed(_ turn: inout Turn) -> [RequestReference] {
        var (refused, kept): ([RequestReference], [Action]) = ([], [])
        for action in inFlight.take() ?? [] {
            switch action {
            case .reply(_, let request): refused.append(request)
            case .release, .admitMembers: kept.append(action)
            case .send: break
            }
        }
        (waiting, dueAt, earliest) = (kept + waiting, .distantFuture, turn.now.monotonic + Self.retryDelay)
        schedule(at: earliest, &turn)
        return refused
    }

    private mutating func schedule(at time: MonotonicTime, _ turn: inout Turn) {
        guard max(time, earliest) < dueAt else { return }
        dueAt = max(time, earliest)
        if inFlight == nil { turn.schedule(.consumer(id, .save), at: dueAt) }
    }
}
