import Foundation
import JSON
import NIOCore
import NIOPosix
import Synchronization

/// Runs the state machine: passes inputs to it and executes its effects. The driver runs on the same event loop as its
/// connections.
actor Driver {
    /// A pending call.
    private struct Call {
        let outcome: EventLoopPromise<JSONValue?>
        let onReply: (@Sendable (JSONValue) -> Void)?
    }

    /// The queues and callbacks through which the application receives a subscription's messages, presence updates,
    /// typing updates and requests.
    struct Reader: Sendable {
        var inbox: Inbox?
        var presence: AsyncStream<Presence>.Continuation?
        var typing: AsyncStream<[Member]>.Continuation?
        var respond: (@Sendable (IncomingRequest) async throws -> JSONValue?)?
    }

    private struct Connection {
        let number: Int
        var handler: WebSocketHandler?
        var dialing: Task<Void, Never>?
    }

    private let eventLoop: any EventLoop
    nonisolated var unownedExecutor: UnownedSerialExecutor { eventLoop.executor.asUnownedSerialExecutor() }

    private let lastNumber = Atomic<Int>(0)
    private let start = NIODeadline.now()
    private let authorities: TrustedAuthorities
    private var machine: Machine
    private var token: Token?
    private var calls: [CallID: Call] = [:]
    private var readers: [SubscriberID: Reader] = [:]
    private var listeners: [Int: @Sendable (Notice) -> Void] = [:]
    private var connection: Connection?
    private var connectionCount = 0
    /// One future for each connection that is open or closing. It completes when that connection has closed.
    private var openConnections: [Int: EventLoopFuture<Void>] = [:]
    /// Completes when all messages sent so far have been written to the socket.
    private var written: EventLoopFuture<Void>?
    private var wakeUp: (deadline: Duration, timer: Scheduled<Void>)?
    private var pendingEffects = CircularBuffer<Effect>()
    private var isRunningEffects = false

    init(nodes: [NodeURL], settings: Machine.Settings, token: Token?, authorities: TrustedAuthorities) {
        // The shared event loops live as long as the process, so the unowned reference in `unownedExecutor` stays
        // valid.
        eventLoop = MultiThreadedEventLoopGroup.singleton.next()
        machine = Machine(nodes: nodes, settings: settings) { Double.random(in: 0..<1) }
        self.token = token
        self.authorities = authorities
    }

    /// Runs a closure on the driver's event loop, after all previously submitted closures.
    nonisolated func perform(_ body: @escaping @Sendable (isolated Driver) -> Void) {
        eventLoop.execute { self.assumeIsolated(body) }
    }

    nonisolated func nextNumber() -> Int { lastNumber.add(1, ordering: .relaxed).newValue }

    // MARK: Calls

    /// Passes a call to the state machine. The machine processes calls in the order in which they were made.
    nonisolated func call(
        onReply: (@Sendable (JSONValue) -> Void)? = nil, _ input: @Sendable (CallID) -> Machine.Input
    ) -> PendingCall {
        let id = CallID(nextNumber())
        let promise = eventLoop.makePromise(of: JSONValue?.self)
        let input = input(id)
        perform { driver in
            driver.calls[id] = Call(outcome: promise, onReply: onReply)
            driver.step(input)
        }
        return PendingCall(id: id, outcome: promise.futureResult, driver: self)
    }

    /// Enqueues a request to a node.
    nonisolated func request(
        _ method: String, _ attributes: JSONValue, _ options: Machine.RequestOptions = .init(),
        onReply: (@Sendable (JSONValue) -> Void)? = nil
    ) -> PendingCall {
        call(onReply: onReply) { .request($0, method: method, attributes: attributes, options) }
    }

    /// Sends an ack or a reply. Fails if the connection that delivered the message or request has ended.
    nonisolated func sendAckOrReply(_ method: String, _ attributes: JSONValue, on connection: Int) async throws {
        _ = try await call { .ackOrReply($0, method: method, attributes: attributes, connection: connection) }.value
    }

    /// Drops a call whose task was cancelled.
    fileprivate func cancel(_ id: CallID) {
        guard let call = calls.removeValue(forKey: id) else { return }
        call.outcome.fail(CancellationError())
        step(.cancel(id))
    }

    func add(_ reader: Reader, for id: SubscriberID) { readers[id] = reader }

    /// Whether a subscription is still active.
    func hasReader(for id: SubscriberID) -> Bool { readers[id] != nil }

    /// Ends a subscription that failed to start, or that the application no longer reads.
    func remove(_ id: SubscriberID) {
        step(.unsubscribe(id))
        readers[id] = nil
    }

    func setToken(_ token: Token?) {
        self.token = token
        let isProvider = if case .provider = token { true } else { false }
        step(.canRenewToken(isProvider))
        if isProvider, machine.state != .unauthorized {
            renewToken()
        } else {
            step(.authenticate(token?.fixed))
        }
    }

    /// Closes the client. Returns futures that complete when its connections have closed.
    func close() -> [EventLoopFuture<Void>] {
        step(.close)
        return Array(openConnections.values)
    }

    var state: ConnectionState { machine.state }

    /// Calls `listener` for every notice, starting with the current state.
    func listen(_ number: Int, _ listener: @escaping @Sendable (Notice) -> Void) {
        listeners[number] = listener
        listener(.state(machine.state))
    }

    func stopListening(_ number: Int) { listeners[number] = nil }

    // MARK: The machine

    /// Passes an input to the state machine and executes the resulting effects. If an effect calls this method again,
    /// the new effects are queued and executed by the outer call.
    func step(_ input: Machine.Input? = nil) {
        let now = Duration.nanoseconds((NIODeadline.now() - start).nanoseconds)
        pendingEffects.append(contentsOf: machine.step(at: now, input))
        guard !isRunningEffects else { return }
        isRunningEffects = true
        while let effect = pendingEffects.popFirst() { runEffect(effect) }
        isRunningEffects = false
        connection?.handler?.flush()
        setTimer(at: now)
    }

    private func setTimer(at now: Duration) {
        // Keep the existing timer if it fires no later than the deadline. Waking up early is harmless.
        if let wakeUp, let deadline = machine.deadline, wakeUp.deadline <= deadline { return }
        wakeUp?.timer.cancel()
        wakeUp = nil
        guard let deadline = machine.deadline else { return }
        let delay = max(Duration.zero, deadline - now).components
        let nanoseconds = delay.seconds * 1_000_000_000 + delay.attoseconds / 1_000_000_000 + 1
        let timer = eventLoop.scheduleTask(in: .nanoseconds(nanoseconds)) { [weak self] () -> Void in
            guard let self else { return }
            self.assumeIsolated { $0.wake() }
        }
        wakeUp = (deadline, timer)
    }

    private func wake() {
        wakeUp = nil
        step()
    }

    private func runEffect(_ effect: Effect) {
        switch effect {
        case .connect(let url): connect(url)
        case .disconnect:
            connection?.dialing?.cancel()
            connection?.handler?.close()
            connection = nil
        case .send(let text):
            guard let handler = connection?.handler else { return }
            let promise = eventLoop.makePromise(of: Void.self)
            handler.write(text, promise: promise)
            written = promise.futureResult
        case .renewToken: renewToken()
        case .completeCall(let id, let outcome):
            switch outcome {
            case .success(let value): calls.removeValue(forKey: id)?.outcome.succeed(value)
            case .failure(let error): calls.removeValue(forKey: id)?.outcome.fail(error)
            }
        case .reply(let id, let frame): calls[id]?.onReply?(frame)
        case .deliver(let id, let delivery): deliver(id, delivery)
        case .respond(let id, let frame, let connection): respond(id, frame, on: connection)
        case .emit(let notice): for listener in listeners.values { listener(notice) }
        }
    }

    private func deliver(_ id: SubscriberID, _ delivery: Delivery) {
        guard let reader = readers[id] else { return }
        switch delivery {
        case .event(let event):
            if reader.inbox?.put(event) == true, event.acknowledgementID == nil { step(.pause(id)) }
        case .gap(let gap): if reader.inbox?.put(gap) == true { step(.pause(id)) }
        case .cursorUpdated(let update): if reader.inbox?.put(update) == true { step(.pause(id)) }
        case .resumed(let isRecovered, let missed): reader.inbox?.resumed(isRecovered: isRecovered, missed: missed)
        case .presence(let presence): reader.presence?.yield(presence)
        case .typing(let members): reader.typing?.yield(members)
        case .ended(let error):
            readers[id] = nil
            reader.inbox?.end(error)
            reader.presence?.finish()
            reader.typing?.finish()
            if reader.respond != nil, let error { reportError(error) }
        }
    }

    private func reportError(_ error: RoostError) { for listener in listeners.values { listener(.error(error)) } }

    private func respond(_ id: SubscriberID, _ frame: JSONView, on connection: Int) {
        guard let answer = readers[id]?.respond, let address = frame["replyTo"] else { return }
        let request = IncomingRequest(
            frame: JSONValue(frame), address: JSONValue(address), connection: connection, driver: self)
        Task {
            do {
                let last: JSONValue?
                do {
                    last = try await answer(request)
                } catch {
                    let reason = errorMessage(error)
                    reportError(RoostError(.responderFailed, reason))
                    return try await request.fail(reason)
                }
                try await request.send(last, isLast: true)  // ends the request even if there is no reply
            } catch {
                if let error = error as? RoostError { reportError(error) }
            }
        }
    }

    // MARK: Connections

    private func connect(_ url: NodeURL) {
        connectionCount += 1
        let number = connectionCount
        let dialing = Task {
            let token: String?
            do {
                token = try await fetchToken()
            } catch {
                return connectionFailed(number, code: 1006, "\(error)")
            }
            guard connection?.number == number else { return }
            step(.dialing)
            do {
                try await open(url, token, as: number)
            } catch {
                connectionFailed(number, code: 1006, "\(ConnectFailure(error))")
            }
        }
        connection = Connection(number: number, dialing: dialing)
    }

    private func connectionFailed(_ number: Int, code: Int, _ reason: String) {
        if connection?.number == number { step(.closed(code: code, reason: reason)) }
    }

    private func open(_ url: NodeURL, _ token: String?, as number: Int) async throws {
        let closed = try await dial(
            host: url.host, port: url.port, trusting: url.isSecure ? authorities : nil, on: eventLoop
        ) { channel in
            try self.assumeIsolated { driver in try driver.addHandler(to: channel, url, token, as: number) }
            return channel.closeFuture
        }
        openConnections[number] = closed
        closed.whenComplete { _ in self.perform { $0.openConnections[number] = nil } }
    }

    /// Adds the WebSocket handler to a channel, unless the client has already abandoned this connection.
    private func addHandler(to channel: any Channel, _ url: NodeURL, _ token: String?, as number: Int) throws {
        guard connection?.number == number else { throw ChannelError.ioOnClosedChannel }
        let handler = try WebSocketHandler(url) { [weak self] socketEvent in
            self?.assumeIsolated { $0.forward(socketEvent, token, from: number) }
        }
        connection?.handler = handler
        try channel.pipeline.syncOperations.addHandler(handler)
    }

    private func forward(_ socketEvent: WebSocketHandler.SocketEvent, _ token: String?, from number: Int) {
        guard connection?.number == number else { return }
        switch socketEvent {
        // The application may have set a new token while the socket was opening. Use the newest token.
        case .opened: step(.opened(token: self.token?.fixed ?? token))
        case .received(let text): step(.received(text))
        case .closed(let code, let reason): step(.closed(code: code, reason: reason))
        }
    }

    /// - Throws: ``RoostError/Code/authFailed`` if the token provider fails or returns an empty token.
    private func fetchToken() async throws(RoostError) -> String? {
        guard case .provider(let fetch) = token else { return token?.fixed }
        let fetched: String
        do {
            fetched = try await fetch()
        } catch {
            throw RoostError(.authFailed, "The token function failed: \(errorMessage(error))")
        }
        guard !fetched.isEmpty else { throw RoostError(.authFailed, "The token function returned an empty string.") }
        return fetched
    }

    private func renewToken() {
        Task {
            do throws(RoostError) {
                step(.authenticate(try await fetchToken()))
            } catch {
                reportError(error)
            }
        }
    }

    /// Returns a future that completes when every pending write to the socket has succeeded or failed.
    fileprivate func flushed() -> EventLoopFuture<Void> { written ?? eventLoop.makeSucceededVoidFuture() }
}

/// Returns a readable message for an error thrown by a responder or a token provider.
private func errorMessage(_ error: any Error) -> String {
    switch error {
    case let error as RoostError: error.message
    case let error as any LocalizedError: error.errorDescription ?? "\(error)"
    default: "\(error)"
    }
}

/// A call whose result can be awaited.
struct PendingCall: Sendable {
    fileprivate let id: CallID
    fileprivate let outcome: EventLoopFuture<JSONValue?>
    fileprivate let driver: Driver

    /// The value in the node's response.
    /// - Throws: `RoostError`, or `CancellationError` if the task is cancelled.
    var value: JSONValue? {
        get async throws {
            try await withTaskCancellationHandler {
                try await outcome.get()
            } onCancel: {
                driver.perform { $0.cancel(id) }
            }
        }
    }

    /// Waits until the message has been written to the socket. Use it for calls that get no response.
    func sent() async throws {
        _ = try await value
        // Ignore a disconnect. The call asked for no acknowledgement, so the caller accepts that the message may be
        // lost.
        _ = try? await driver.flushed().get()
    }
}
