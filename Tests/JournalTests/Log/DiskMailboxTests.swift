import Model
import Runtime
import let Simulator.testTimeout
import Testing

@Suite("A thread's mailbox", .timeLimit(.minutes(30)))
struct DiskMailboxTests {
    @Test(
        "wakes its thread for a new item, even if another caller is about to wake it",
        arguments: [DiskMailbox<Int>.Urgency.now, .sooner])
    func wakes(urgency: DiskMailbox<Int>.Urgency) {
        let (mailbox, taken) = (DiskMailbox<Int>(), DiskMailbox<Int>())
        let rounds = 200
        let thread = LinkThread(name: "taker") {
            var count = 0
            while count < 2 * rounds {
                for element in mailbox.drain(until: .distantFuture) {
                    count += 1
                    taken.put(element)
                }
            }
        }
        let deadline = LinkClock.now() + testTimeout
        var came: [Int] = []
        for round in 0..<rounds {
            // If this call says that the thread must be woken, do not wake it yet. That simulates a caller that is
            // about to wake it.
            _ = mailbox.enqueue(2 * round, .soon)
            mailbox.put(2 * round + 1, urgency)
            while came.count < 2 * round + 2, LinkClock.now() < deadline { came += taken.drain(until: deadline) }
        }
        #expect(came == Array(0..<2 * rounds))
        mailbox.wake()
        thread.join()
    }

    @Test("wakes a briefly sleeping thread only for urgent items")
    func rests() {
        let mailbox = DiskMailbox<Int>()
        func look(_ threshold: DiskMailbox<Int>.Urgency) -> [Int] {
            mailbox.drain(until: LinkClock.now(), wakingAbove: threshold)
        }
        #expect(look(.soon) == [])
        #expect(!mailbox.enqueue(1, .sometime) && !mailbox.enqueue(2, .soon) && mailbox.enqueue(3, .now))
        #expect(!mailbox.enqueue(4, .now), "somebody is about to wake it")
        #expect(look(.sometime) == [1, 2, 3, 4])
        #expect(!mailbox.enqueue(5, .sometime) && mailbox.enqueue(6, .soon) && !mailbox.enqueue(7, .soon))
        #expect(look(.soon) == [5, 6, 7])
        #expect(!mailbox.enqueue(8, .soon) && mailbox.enqueue(9, .sooner))
        #expect(look(.sooner) == [8, 9])
        #expect(!mailbox.enqueue(10, .soon) && !mailbox.enqueue(11, .sooner) && mailbox.enqueue(12, .now))
        #expect(look(.sometime) == [10, 11, 12])
        #expect(look(.sometime) == [])
    }

    @Test("wakes a thread that is about to sleep for a long time")
    func restIsOver() {
        let mailbox = DiskMailbox<Int>()
        #expect(mailbox.drain(until: LinkClock.now(), wakingAbove: .sooner) == [])
        // The thread is awake, and about to sleep for a long time.
        #expect(!mailbox.enqueue(1, .soon))
        #expect(mailbox.drain(until: LinkClock.now() + .seconds(3_600)) == [1])
        #expect(mailbox.drain(until: LinkClock.now(), wakingAbove: .sooner) == [])
        #expect(!mailbox.enqueue(2, .sooner))
        #expect(mailbox.drain(until: LinkClock.now() + .seconds(3_600), wakingAbove: .soon) == [2])
    }
}
