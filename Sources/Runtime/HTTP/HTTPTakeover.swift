import HummingbirdCore
import Logging
import NIOCore
import Synchronization

/// Hands connections to Hummingbird, the HTTP server library, and counts how many of them it is still serving.
struct HTTPTakeover: Sendable {
    private let http: HTTP1Channel
    private let logger: Logger
    private let served = ServedConnections()

    init(http: HTTP1Channel, logger: Logger) {
        self.http = http
        self.logger = logger
    }

    /// Adds Hummingbird's handlers to the channel and serves its requests until it is closed. Must be called on the
    /// channel's event loop.
    ///
    /// - Parameter done: called on any thread when the channel is closed and no request handler is running.
    func serve(_ channel: any Channel, done: @escaping @Sendable () -> Void) {
        let set = http.setup(channel: channel, logger: logger)
        set.whenComplete { [http, logger, served] result in
            switch result {
            case .failure:
                channel.close(promise: nil)
                done()
            case .success(let value):
                served.add()
                Task {
                    await http.handle(value: value, logger: logger)
                    done()
                    served.end()
                }
            }
        }
    }

    /// The number of connections that are being served.
    var servedCount: Int { served.count }

    /// Waits until Hummingbird has finished serving all connections. Before calling this, stop accepting connections
    /// and close the existing ones.
    ///
    /// Gives up after 10 seconds, so that a handler that never gets its answer cannot keep the node from stopping.
    func finished() async {
        let timeout = Task { [served] in
            do { try await Task.sleep(for: .seconds(10)) } catch { return }
            served.endWaiting()
        }
        await served.finished()
        timeout.cancel()
    }
}

/// Counts the connections that are being served, and resumes waiting tasks when the last connection ends.
private final class ServedConnections: Sendable {
    private let state = Mutex((count: 0, waiting: [CheckedContinuation<Void, Never>]()))

    var count: Int { state.withLock { $0.count } }

    func add() { state.withLock { $0.count += 1 } }

    func end() {
        let waiting = state.withLock { state in
            state.count -= 1
            guard state.count == 0 else { return [CheckedContinuation<Void, Never>]() }
            defer { state.waiting = [] }
            return state.waiting
        }
        for continuation in waiting { continuation.resume() }
    }

    /// Resumes the waiting tasks, although connections are still being served.
    func endWaiting() {
        let waiting = state.withLock { state in
            defer { state.waiting = [] }
            return state.waiting
        }
        for continuation in waiting { continuation.resume() }
    }

    func finished() async {
        await withCheckedContinuation { continuation in
            let isFinished = state.withLock { state in
                if state.count > 0 { state.waiting.append(continuation) }
                return state.count == 0
            }
            if isFinished { continuation.resume() }
        }
    }
}
