import Broker
import Model
import NIOCore
import NIOEmbedded
import Runtime
import Testing

@Suite("The timers of protocol adapters")
struct DialectTimersTests {
    @Test("pause for the loop's sockets when many are due")
    func pauses() {
        let loop = EmbeddedEventLoop()
        var woken: UInt64 = 0
        var poll: (() -> Void)?
        let pause = LoopPause(on: loop, onNextPoll: { poll = $0 })
        // Each connection takes 2 ms.
        let timers = DialectTimers(
            on: loop, pause: pause, clock: { NIODeadline.uptimeNanoseconds(woken * 2_000_000) },
            onDue: { _ in woken += 1 })
        for index in 0..<UInt32(10) { timers.wake(ConnectionID(index: index, generation: 1), after: .zero) }
        loop.run()
        #expect(woken == 3)
        loop.advanceTime(by: .seconds(1))
        #expect(woken == 3, "time alone does not end a pause")
        while let action = poll {
            poll = nil
            action()
            loop.advanceTime(by: .seconds(1))
        }
        #expect(woken == 10)
    }
}
