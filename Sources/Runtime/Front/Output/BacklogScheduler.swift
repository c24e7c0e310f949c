import DequeModule
import NIOCore

/// Lets the connections of one event loop write their ``Backlog`` in turn, under one time limit. Confined to that loop.
final class BacklogScheduler {
    /// How long the loop writes backlogs before it serves its sockets.
    private static let timeLimit = TimeAmount.milliseconds(5)
    /// See ``isBehind``.
    private static let longQueue = 64

    private let pause: LoopPause
    /// Each connection is listed at most once.
    private var waiting = Deque<ClientConnection>()
    private var isScheduled = false

    init(pause: LoopPause) {
        self.pause = pause
    }

    /// Whether many connections wait for their turn.
    var isBehind: Bool { waiting.count > Self.longQueue }

    /// The number of connections that wait for their turn.
    var count: Int { waiting.count }

    func append(_ client: ClientConnection) {
        waiting.append(client)
        schedule()
    }

    private func schedule() {
        guard !isScheduled, !waiting.isEmpty else { return }
        isScheduled = true
        pause.then { self.writeBacklogs() }
    }

    private func writeBacklogs() {
        let deadline = NIODeadline.now() + Self.timeLimit
        for _ in 0..<waiting.count {
            let client = waiting.removeFirst()
            client.writeBacklog(until: deadline)
            if NIODeadline.now() >= deadline { break }
        }
        isScheduled = false
        schedule()
    }
}
