import Model
import Runtime
import Synchronization
import Testing
import WebSocket

@Suite("An event loop whose log reads are slow")
struct LoopReadLimitTests {
    @Test("exceeds its limit on reads only if the log has parked some")
    func limit() async throws {
        var settings = FrontSettings()
        settings.timeouts.pingInterval = .seconds(1)
        settings.timeouts.pong = .seconds(3_600)
        try await FrontFixture.run(settings: settings) { fixture in
            try await fixture.connect { connection in
                try await connection.send("POST /api/v1/topics HTTP/1.1\r\nHost: x\r\nContent-Length: 15\r\n\r\n")
                try await connection.send(#"{"name":"slow"}"#)
                #expect(try await response(connection)?.head.hasPrefix("HTTP/1.1 201 ") == true)
            }
            let (node, port) = (fixture.node, fixture.listener.hostPort.port)
            let sockets = try await onThread { try (0..<65).map { _ in try BlockingSocket(port: port) } }
            defer { for socket in sockets { socket.reset() } }
            for socket in sockets {
                for id in 1...4 {
                    try socket.sendFrame(.text, #"{"id":\#(id),"method":"history","attributes":{"topicName":"slow"}}"#)
                }
            }
            try await waitUntil { node.slowReads.withLock { $0.count >= 256 } }
            node.slowReads.withLock { $0.checks = 0 }
            try await waitUntil { node.slowReads.withLock { $0.checks > 3 || $0.count > 256 } }
            let started = node.slowReads.withLock { $0.count }
            #expect(started == 256)

            node.slowReads.withLock { $0.areParked = true }
            try await waitUntil { node.slowReads.withLock { $0.count == 260 } }
        }
    }
}
