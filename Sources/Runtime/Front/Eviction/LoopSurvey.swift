import Model

/// Sends the ``MemoryGuard``'s requests to the event loops, and collects their answers. It never waits long for a
/// loop. Only the guard's thread may use it.
struct LoopSurvey {
    /// A message to the guard's thread.
    enum Event: Sendable {
        case estimated(loop: Int, [EvictionCandidate])
        case evicted(loop: Int)
        case stop
    }

    /// The longest wait for the loops. A later answer is not lost: the next call of ``estimate()`` returns it.
    private static let timeout: Duration = .milliseconds(250)
    /// The time that closed connections get to release their memory before the guard measures again.
    private static let releaseTime: Duration = .milliseconds(50)

    /// The longest time between two calls of ``whileWaiting``.
    private static let waitingStep: Duration = .milliseconds(20)

    /// Work that cannot wait for the loops. It runs again and again while a method of this type waits or sleeps.
    var whileWaiting: (() -> Void)?
    private let ports: [FrontPort]
    private let mailbox: DiskMailbox<Event>
    /// The number of unanswered requests of each loop.
    private var unanswered: [Int]
    private var answers: [Int: [EvictionCandidate]] = [:]
    private var releaseEnd = MonotonicTime.zero
    /// Whether the ``MemoryGuard`` was told to stop. If true, the methods of this type return without waiting.
    private(set) var isStopped = false

    init(ports: [FrontPort], mailbox: DiskMailbox<Event>) {
        (self.ports, self.mailbox) = (ports, mailbox)
        unanswered = ports.map { _ in 0 }
    }

    /// The number of event loops.
    var count: Int { ports.count }

    /// Whether a loop has answered all requests.
    func isIdle(_ loop: Int) -> Bool { unanswered[loop] == 0 }

    /// Asks the loops how much memory their connections use. Returns the answers that have arrived, by loop.
    ///
    /// A loop that has not answered an earlier request is skipped, so that requests do not pile up on a blocked loop.
    mutating func estimate() -> [Int: [EvictionCandidate]] {
        let idle = ports.indices.filter(isIdle)
        for loop in idle {
            unanswered[loop] += 1
            ports[loop].run { [mailbox] front in
                // The memory of closed sessions is in no estimate, so open connections would be closed in their place.
                front.freeClosedSessions()
                mailbox.put(.estimated(loop: loop, front.evictionCandidates()))
            }
        }
        wait(for: idle)
        defer { discardAnswers() }
        return answers
    }

    /// Discards the answers that arrived after the timeout, so that the next call of ``estimate()`` does not return
    /// them.
    mutating func discardAnswers() { answers = [:] }

    /// Tells the loops to close the chosen connections. A blocked loop closes them when it runs again.
    mutating func evict(_ chosen: [EvictionRound.Entry]) {
        let byLoop = Dictionary(grouping: chosen, by: \.loop)
        for (loop, entries) in byLoop {
            let targets = entries.map(\.candidate.target)
            unanswered[loop] += 1
            ports[loop].run { [mailbox] in $0.evict(targets[...]) { mailbox.put(.evicted(loop: loop)) } }
        }
        wait(for: Array(byLoop.keys))
    }

    /// Sleeps for at least `pause`, and collects late answers meanwhile.
    mutating func sleep(for pause: Duration) {
        let end = LinkClock.now() + pause
        while !isStopped, LinkClock.now() < max(end, releaseEnd) { collectAnswers(until: max(end, releaseEnd)) }
    }

    private mutating func wait(for loops: [Int]) {
        let end = LinkClock.now() + Self.timeout
        while !isStopped, loops.contains(where: { unanswered[$0] > 0 }), LinkClock.now() < end {
            collectAnswers(until: end)
        }
    }

    private mutating func collectAnswers(until deadline: MonotonicTime) {
        whileWaiting?()
        let end = whileWaiting == nil ? deadline : min(deadline, LinkClock.now() + Self.waitingStep)
        for event in mailbox.drain(until: end) {
            switch event {
            case .estimated(let loop, let candidates):
                unanswered[loop] -= 1
                answers[loop] = candidates
            case .evicted(let loop):
                unanswered[loop] -= 1
                // Discard the loop's last estimate, because it still lists the connections that were just closed.
                answers[loop] = nil
                releaseEnd = LinkClock.now() + Self.releaseTime
            case .stop: isStopped = true
            }
        }
    }
}
