import Broker
import Model
import Testing

@Suite("The monitoring of a loop")
struct MonitoringTests {
    private let room = Command.Trace(TraceSubject(topic: filter("room")))

    /// Connections 1 and 2 each follow the metrics and a trace.
    private func twoOperators(_ turn: inout Turn) -> Monitoring {
        var monitoring = Monitoring(location: ShardLocation())
        for index: UInt32 in [1, 2] {
            monitoring.followFigures(.number(index), &turn)
            monitoring.traces.start(room, .number(index), .named("t"), &turn)
        }
        return monitoring
    }

    @Test("refuses a trace without a subject, and more traces than its limit")
    func refusals() {
        var (monitoring, turn) = (Monitoring(location: ShardLocation()), Turn())
        #expect(monitoring.traces.refusal(of: Command.Trace(TraceSubject())) != nil)
        for _ in 0..<10 {
            #expect(monitoring.traces.refusal(of: room) == nil)
            monitoring.traces.start(room, .number(1), .named("t"), &turn)
        }
        #expect(monitoring.traces.refusal(of: room) == .traceLimit(10))
    }

    @Test("requests no more reports for a connection that has closed")
    func closing() {
        var turn = Turn()
        var monitoring = twoOperators(&turn)
        for (index, expected): (UInt32, Int) in [(1, 2), (2, 0)] {
            var later = Turn(after: .seconds(2))
            monitoring.closed(.number(index), &later)
            monitoring.figuresAreDue(&later)
            monitoring.traces.renew(&later)
            #expect(later.words.filter { $0 == "report" }.count == expected)
        }
    }

    @Test("ends the metrics and the traces of a session that has lost the permission, and only those")
    func revocation() {
        var turn = Turn()
        var monitoring = twoOperators(&turn)
        let session = Session(connection: .number(1), name: "s1", principal: Principal(user: "alice", roles: []))
        var later = Turn()
        for _ in 0..<2 { monitoring.checkAccess(of: session, AccessPolicy(roles: [:]), &later) }
        let words = later.words
        #expect(words.count == 2 && words.allSatisfy { $0.hasPrefix("1 ") })
        #expect(words.first?.hasPrefix("1 figures ended") == true)
    }
}
