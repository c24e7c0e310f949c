import Model
import NIOCore

/// Whose turn a connection uses in the ``InputScheduler``.
enum InputOwner: Hashable {
    case client(QuotaOwner)
    /// An HTTP connection has turns of its own. Its user is not known yet, and its address may be that of a proxy.
    case httpConnection(ObjectIdentifier)
}

/// A connection whose input can wait in the ``InputScheduler``.
protocol ScheduledInput: AnyObject {
    var inputOwner: InputOwner { get }

    /// The time that the event loop has recently spent on this connection's postponed input.
    var usage: RecentUsage { get set }

    /// Does one step of the postponed work.
    func runTurn()

    /// Called after each ``runTurn()``, once the elapsed time has been added to ``usage``.
    func endTurn()
}

/// Limits how long an event loop processes client input before it does other work. Only that loop may use the
/// scheduler.
///
/// A connection normally processes its input at once. But each iteration of the loop may spend at most
/// ``immediateLimit`` on input. After that, connections buffer their input and wait in an ``InputQueue``. The loop
/// works through the queue, and pauses regularly to serve its sockets, timers and output.
final class InputScheduler {
    /// How much time one iteration of the event loop may spend on newly arrived input. Any further input is postponed.
    private static let immediateLimit = TimeAmount.milliseconds(20)
    /// How long the event loop processes postponed input before it pauses for other work.
    private static let roundLimit = Duration.milliseconds(10)
    /// The assumed processing time per byte of input. The scheduler uses it to estimate the cost of input in advance.
    private static let costPerByte = Duration.microseconds(1)

    private let eventLoop: any EventLoop
    private let pause: LoopPause
    /// The connections whose input is waiting to be processed. Each connection appears at most once.
    private var queue = InputQueue<InputOwner, any ScheduledInput>()
    private var isRoundDue = false
    /// The nanoseconds spent in ``runImmediately(_:)`` during this iteration of the loop.
    private var immediateTime: Int64 = 0

    init(on eventLoop: any EventLoop, pause: LoopPause) {
        self.eventLoop = eventLoop
        self.pause = pause
    }

    /// Runs `work` and returns its result, or returns nil if this iteration of the loop has no time left.
    ///
    /// This method runs for every socket read, so it times `work` with a cheap, coarse clock. That clock advances only
    /// every few milliseconds. Most calls therefore measure zero, and a few measure a whole clock tick. Over many
    /// calls, the total is accurate enough.
    @inline(__always)
    func runImmediately(_ work: () -> Int) -> Int? {
        guard immediateTime < Self.immediateLimit.nanoseconds else { return nil }
        let (start, counted) = (nanoseconds(of: .coarse), immediateTime)
        let result = work()
        // Leave out the time that a nested call has already counted.
        let time = nanoseconds(of: .coarse) - start - (immediateTime - counted)
        if time > 0 { countImmediate(time) }
        return result
    }

    /// Runs `work` and returns true, or returns false if this iteration of the loop has no time left.
    func runIfTimeIsLeft(_ work: () -> Void) -> Bool {
        let result = runImmediately {
            work()
            return 0
        }
        return result != nil
    }

    private func countImmediate(_ time: Int64) {
        // Set `immediateTime` back to 0 at the end of this loop iteration. NIO runs the closure after it has served all
        // ready sockets.
        if immediateTime == 0 { eventLoop.assumeIsolated().execute { self.immediateTime = 0 } }
        immediateTime += time
    }

    /// Queues a connection. When its turn comes, the scheduler calls ``ScheduledInput/runTurn()`` once.
    func enqueue(_ connection: any ScheduledInput, waitingBytes: Int) {
        let cost = connection.usage.time(at: now) + Self.costPerByte * waitingBytes
        queue.append(connection, from: connection.inputOwner, cost: cost)
        scheduleRound()
    }

    private func scheduleRound() {
        guard !isRoundDue else { return }
        isRoundDue = true
        pause.then { self.runRound() }
    }

    private func runRound() {
        var start = now
        let end = start + Self.roundLimit
        while start < end, let connection = queue.next() {
            connection.runTurn()
            let finish = now
            queue.count(finish - start)
            connection.usage.add(finish - start, at: finish)
            connection.endTurn()
            start = finish
        }
        isRoundDue = false
        if !queue.isEmpty { scheduleRound() }
    }

    private var now: MonotonicTime { MonotonicTime(nanoseconds: nanoseconds(of: .monotonic)) }
}
