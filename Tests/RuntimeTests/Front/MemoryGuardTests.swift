import Dispatch
import Journal
import Logging
import Model
import NIOCore
import Runtime
import Synchronization
import Testing
import WebSocket

@Suite("The memory guard")
struct MemoryGuardTests {
    private static let limit = 2 << 20

    @Test("closes only growing connections while a loop is blocked, and judges that loop when it runs again")
    func blockedLoop() async throws {
        try await FrontFixture.run(loops: 2) { fixture in
            // The loops take turns in accepting connections.
            let honest = try await connect(to: fixture, holding: 600_000)
            let ports = fixture.front.ports
            let isOnFirstLoop = await ports[0].figures().connections == 1
            let (free, blocked) = isOnFirstLoop ? (ports[0], ports[1]) : (ports[1], ports[0])
            let culprit = try await connect(to: fixture, holding: 900_000)
            let flooder = try await connect(to: fixture, holding: 0)
            try #require(await free.figures().connections == 2)

            let blockade = await block(blocked)
            defer { blockade.signal() }
            let memory = FakeMemory(used: Self.limit + 1)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            try await memory.waitForCheck()
            #expect(await free.figures().connections == 2)

            // The node grows, but the connections of the free loop do not.
            memory.set(used: 2 * Self.limit)
            try await memory.waitForCheck()
            #expect(await free.figures().connections == 2)

            // The flooder stays smaller than the honest client. The node may close it before it has sent everything.
            _ = try? await onThread { try flooder.send(Self.unfinishedMessage(of: 300_000)) }
            try await waitUntil { await free.figures().connections < 2 }
            try await memory.waitForCheck()
            try await onThread { try Self.ping(honest) }

            blockade.signal()
            try await waitUntil { await blocked.figures().connections == 0 }
            withExtendedLifetime((culprit, flooder)) {}
        }
    }

    @Test("does not run on the cooperative thread pool, and stops without waiting for a blocked loop")
    func ownThread() async throws {
        try await FrontFixture.run { fixture in
            let blockade = await block(fixture.front.ports[0])
            defer { blockade.signal() }
            let memory = FakeMemory(used: 2 * Self.limit)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            try await memory.waitForCheck()
            #expect(!memory.wasMeasuredInTask)
        }
    }

    @Test("raises and lowers the pressure with the memory use, if it finds no connection to close")
    func pressure() async throws {
        try await FrontFixture.run { fixture in
            let memory = FakeMemory(used: 0)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            let start = ContinuousClock.now
            for (percent, expected) in [(110, MemoryPressure.high), (120, .critical), (118, .high), (99, .normal)] {
                memory.set(used: Self.limit * percent / 100)
                try await waitUntil { memory.pressure.withLock { $0 } == expected }
                try await waitUntil { memory.shortage.withLock { $0 != nil } == (expected != .normal) }
            }
            #expect(ContinuousClock.now - start >= .seconds(5), "a short dip must not end the shortage")
        }
    }

    @Test("reports a lasting shortage even while it still hopes to close connections")
    func lastingShortage() async throws {
        try await FrontFixture.run { fixture in
            let blockade = await block(fixture.front.ports[0])
            defer { blockade.signal() }
            let memory = FakeMemory(used: Self.limit * 105 / 100)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            try await waitUntil { memory.shortage.withLock { $0 != nil } }
            #expect(memory.pressure.withLock { $0 } == .normal)
        }
    }

    @Test("reports how severe a shortage is")
    func severity() async throws {
        try await FrontFixture.run { fixture in
            let memory = FakeMemory(used: 0)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            for (percent, expected) in [(104, ShortageSeverity.low), (106, .medium), (112, .extreme), (109, .high)] {
                memory.set(used: Self.limit * percent / 100)
                try await waitUntil { memory.shortage.withLock { $0 } == expected }
            }
        }
    }

    @Test("closes a quarter of the connections whenever a critical shortage grows, even if all seem small")
    func unexplainedGrowth() async throws {
        try await FrontFixture.run { fixture in
            var clients: [BlockingSocket] = []
            for _ in 0..<12 { clients.append(try await connect(to: fixture, holding: 0)) }
            let memory = FakeMemory(used: 0)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            for (percent, expected) in [(118, 12), (120, 9), (121, 9), (125, 7)] {
                memory.set(used: Self.limit * percent / 100)
                try await waitUntil { await fixture.front.ports[0].figures().connections <= expected }
                try await memory.waitForCheck()
                #expect(await fixture.front.ports[0].figures().connections == expected)
            }
            withExtendedLifetime(clients) {}
        }
    }

    @Test("closes all connections once if a critical shortage lasts")
    func lastResort() async throws {
        try await FrontFixture.run { fixture in
            var clients: [BlockingSocket] = []
            for _ in 0..<12 { clients.append(try await connect(to: fixture, holding: 0)) }
            let memory = FakeMemory(used: Self.limit * 120 / 100)
            let memoryGuard = startGuard(of: fixture, measuring: memory, lastResortTime: .seconds(2))
            defer { memoryGuard.stop() }
            try await waitUntil { await fixture.front.ports[0].figures().connections == 0 }
            let admin = try await connect(to: fixture, holding: 0)
            try await memory.waitForCheck()
            try await onThread { try Self.ping(admin) }
            withExtendedLifetime(clients) {}
        }
    }

    @Test("reports critical pressure even if a blocked loop keeps it from closing connections")
    func pressureWithBlockedLoop() async throws {
        try await FrontFixture.run { fixture in
            let blockade = await block(fixture.front.ports[0])
            defer { blockade.signal() }
            let memory = FakeMemory(used: 2 * Self.limit)
            let memoryGuard = startGuard(of: fixture, measuring: memory)
            defer { memoryGuard.stop() }
            try await waitUntil { memory.pressure.withLock { $0 } == .critical }
        }
    }

    @Test("is not needed to close a connection that adds to a large unfinished message in an emergency")
    func unfinishedInput() async throws {
        var settings = FrontSettings()
        settings.memoryLimit = 1
        try await FrontFixture.run(settings: settings) { fixture in
            let small = try await connect(to: fixture, holding: 1_000)
            // The loop measures the memory after 1 MiB of input, so one message may not be enough.
            var survivors: [BlockingSocket] = []
            for _ in 0..<2 {
                if let large = try? await connect(to: fixture, holding: 900_000) { survivors.append(large) }
            }
            #expect(survivors.count < 2)
            try await onThread { try Self.ping(small) }
        }
    }

    private func startGuard(
        of fixture: FrontFixture, measuring memory: FakeMemory, lastResortTime: Duration = .seconds(3_600)
    )
        -> MemoryGuard
    {
        MemoryGuard(
            limit: Self.limit, ports: fixture.front.ports,
            gauge: MemoryGuard.Gauge(resident: { 2 * Self.limit }, inUse: { memory.measure() }),
            lastResortTime: lastResortTime, logger: Logger(label: "test") { _ in SwiftLogNoOpLogHandler() },
            setShortage: { severity in memory.shortage.withLock { $0 = severity } },
            setPressure: { pressure in memory.pressure.withLock { $0 = pressure } })
    }

    /// Blocks an event loop until the returned semaphore is signalled.
    private func block(_ port: FrontPort) async -> DispatchSemaphore {
        let semaphore = DispatchSemaphore(value: 0)
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            port.eventLoop.execute {
                continuation.resume()
                semaphore.wait()
            }
        }
        return semaphore
    }

    /// Connects a client, and makes the node hold an unfinished message of `byteCount` bytes for it.
    private func connect(to fixture: FrontFixture, holding byteCount: Int) async throws -> BlockingSocket {
        try await onThread { [port = fixture.listener.hostPort.port] in
            let socket = try BlockingSocket(port: port)
            _ = try socket.text()
            if byteCount > 0 { try socket.send(Self.unfinishedMessage(of: byteCount)) }
            try Self.ping(socket)
            return socket
        }
    }

    /// A text frame without the FIN bit.
    private static func unfinishedMessage(of byteCount: Int) -> [UInt8] {
        var frame = masked(.text, [UInt8](repeating: UInt8(ascii: " "), count: byteCount))
        frame[0] &= 0x7F
        return frame
    }

    /// Returns when the node has read all that the client has sent. Throws if the node has closed the connection.
    private static func ping(_ socket: BlockingSocket) throws {
        try socket.sendFrame(.ping, "")
        guard try socket.frame().opcode == Opcode.pong.rawValue else {
            throw BlockingSocket.Failure(description: "the node did not answer the ping")
        }
    }
}

/// A memory use that the test sets.
private final class FakeMemory: Sendable {
    /// The pressure that the guard has reported last.
    let pressure = Mutex(MemoryPressure.normal)
    /// The shortage that the guard has reported last.
    let shortage = Mutex<ShortageSeverity?>(nil)
    private let state: Mutex<(used: Int, measurements: Int, wasInTask: Bool)>

    init(used: Int) { state = Mutex((used, 0, false)) }

    var wasMeasuredInTask: Bool { state.withLock { $0.wasInTask } }

    func set(used: Int) { state.withLock { $0.used = used } }

    func measure() -> Int {
        let isInTask = withUnsafeCurrentTask { $0 != nil }
        return state.withLock { state in
            state.measurements += 1
            if isInTask { state.wasInTask = true }
            return state.used
        }
    }

    /// Waits until the guard has measured the memory again and has acted on the result.
    func waitForCheck() async throws {
        let earlier = state.withLock { $0.measurements }
        try await waitUntil { state.withLock { $0.measurements } >= earlier + 2 }
    }
}
