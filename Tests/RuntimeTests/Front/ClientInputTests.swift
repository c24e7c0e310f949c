import NIOCore
import Runtime
import Testing

@Suite("The input of a client")
struct ClientInputTests {
    typealias Input = ClientInput<Int>

    private var input = Input()
    private let open = Input.Connection(.open, hasSocket: true)
    private let socketClosed = Input.Connection(.open, hasSocket: false)

    private mutating func postpone(_ text: String) {
        Array(text.utf8).withUnsafeBytes { input.postpone(bytes: $0) }
    }

    /// Runs a turn that decodes `count` bytes, and returns its step. Returns nil if no turn is due.
    private mutating func runTurn(on connection: Input.Connection, decoding count: Int = 0) -> Input.Step? {
        guard input.requestTurn(on: connection) != nil else { return nil }
        defer { input.endTurn() }
        let step = input.nextStep(on: connection)
        if case .decode = step { input.markDecoded(count) }
        return step
    }

    private func decode(_ text: String) -> Input.Step { .decode(ByteBuffer(string: text)) }

    @Test("decodes postponed bytes in order, and then frees them")
    mutating func order() {
        postpone("abc")
        postpone("de")
        let steps = [2, 3, 0].map { runTurn(on: open, decoding: $0) }
        #expect(steps == [decode("abcde"), decode("cde"), nil])
        #expect(!input.hasWork(on: open) && input.heldBytes == 0)
    }

    @Test("submits postponed requests in order and in portions, before it decodes more bytes")
    mutating func requestsFirst() {
        postpone("a")
        input.postpone(requests: Array(0...Input.requestsPerTurn))
        input.setContentBytes(1_000)
        let firstStep = runTurn(on: open)
        let first = input.removeNextRequests()
        #expect(firstStep == .submitRequests && first == Array(0..<Input.requestsPerTurn))
        input.requeue(first.suffix(1))
        _ = input.requestsSubmitted()
        #expect(!input.mayDecode(on: open) && input.heldBytes > 1_000)
        let second = input.removeNextRequests()
        _ = input.requestsSubmitted()
        let lastStep = runTurn(on: open, decoding: 1)
        #expect(second == [Input.requestsPerTurn - 1, Input.requestsPerTurn] && lastStep == decode("a"))
        #expect(input.heldBytes == 0)
    }

    @Test("submits nothing during a rest, and closes only after the last request")
    mutating func closeAfterRequests() {
        input.postpone(requests: [1])
        input.postpone(close: {})
        input.pause(for: .rest)
        let whileResting = runTurn(on: open)
        let closesEarly = input.requestsSubmitted() != nil
        input.endPause(for: .rest)
        let submitted = input.removeAllRequests()
        let step = runTurn(on: open)
        let closes = input.requestsSubmitted() != nil
        #expect(whileResting == nil && !closesEarly && submitted == [1])
        #expect(step == .submitRequests && closes && !input.hasWork(on: open))
    }

    @Test("has at most one turn at a time")
    mutating func oneTurn() {
        postpone("abc")
        let answers = (0..<2).map { _ in input.requestTurn(on: open) }
        input.endTurn()
        let next = input.requestTurn(on: open)
        #expect(answers == [3, nil] && next == 3)
    }

    @Test("stops reading, decoding or both, depending on the reason for a pause")
    func reasons() {
        // Whether the connection may read, may decode, and may decode after its socket has closed.
        let expectations: [(Input.Pauses, [Bool])] = [
            (.broker, [false, true, true]), (.dialect, [false, false, true]), (.unreadReplies, [false, false, true]),
            (.controlPlane, [false, false, false]), (.rest, [true, false, false]),
        ]
        for (reason, expected) in expectations {
            var paused = Input()
            paused.pause(for: reason)
            #expect([paused.mayRead, paused.mayDecode(on: open), paused.mayDecode(on: socketClosed)] == expected)
        }
    }

    @Test("continues only when every pause has ended")
    mutating func overlappingPauses() {
        postpone("a")
        input.pause(for: .dialect)
        input.countUnreadReplies(10, limit: 10)
        #expect(!input.isPaused(for: .unreadReplies))
        input.countUnreadReplies(1, limit: 10)
        input.endPause(for: .dialect)
        let whilePaused = runTurn(on: open)
        #expect(whilePaused == nil && !input.mayRead)
        input.markRepliesRead()
        input.countUnreadReplies(10, limit: 10)
        let afterwards = runTurn(on: open, decoding: 1)
        #expect(afterwards == decode("a") && input.mayRead)
    }

    @Test("looks for the close frame despite a pause, but only while the socket is open")
    mutating func closing() {
        postpone("ab")
        input.pause(for: .controlPlane)
        let steps = [true, false].map { runTurn(on: Input.Connection(.closing, hasSocket: $0), decoding: 1) }
        #expect(steps == [decode("ab"), nil] && !input.hasPostponedBytes)
    }

    @Test("keeps the session open during a read, and asks for a last turn when the socket has closed")
    mutating func lastTurn() {
        input.readStarted()
        #expect(input.hasWork(on: socketClosed))
        input.readEnded()
        #expect(!input.hasWork(on: socketClosed))
        let answers = [open, Input.Connection(.closed, hasSocket: false), socketClosed].map {
            input.requestTurn(on: $0)
        }
        #expect(answers == [nil, nil, 0])
    }

    @Test("can be discarded in the middle of a step")
    mutating func discarding() {
        postpone("abc")
        input.postpone(requests: [1])
        input.setContentBytes(10)
        input.discardWork()
        input.markDecoded(3)
        #expect(!input.hasWork(on: open) && input.heldBytes == 0)
    }
}
