import Broker
import Model
import Testing

private let partition = Partition(origin: TestLedger.origin(1), generation: 1)

private func delivery(_ offset: UInt64, in name: String = "a") -> PendingDelivery {
    PendingDelivery(topic: topic(name), partition: partition, offset: offset, guarantee: .atLeastOnce)
}

@Suite("The delivery window of a consumer")
struct DeliveryWindowTests {
    private var window = DeliveryWindow(size: 2, of: .exclusive(user: [], name: []))

    /// Sends deliveries while the window is open, and returns their offsets. Offset n times out after n seconds.
    private mutating func send() -> [UInt64] {
        var offsets: [UInt64] = []
        while window.isOpen, let next = window.next {
            offsets.append(next.offset)
            window.markNextSent(until: .after(.seconds(next.offset)))
        }
        return offsets
    }

    @Test("limits the deliveries in flight")
    mutating func limit() {
        for offset: UInt64 in 1...4 { window.append(delivery(offset)) }
        let first = send()
        window.remove(2)
        let second = send()
        #expect(first == [1, 2] && second == [3])
    }

    @Test("sends an overdue delivery again before newer ones")
    mutating func timeout() {
        for offset: UInt64 in 1...3 { window.append(delivery(offset)) }
        _ = send()
        let overdue = window.overdueDeliveries(at: .after(.seconds(1)))
        #expect(overdue.map(\.offset) == [1] && window.nextTimeout == .after(.seconds(2)))
        window.requeue(1)
        let again = send()
        #expect(again == [1])
    }

    /// A group's window in which `count` deliveries are in flight. Only the first is with the member `a`. Offset n
    /// times out after n seconds.
    private func groupWindow(count: UInt64) -> DeliveryWindow {
        var window = DeliveryWindow(size: .max, of: .group(filter("a"), name: []))
        for offset: UInt64 in 1...count {
            window.append(delivery(offset))
            window.markNextSent(until: .after(.seconds(offset)), to: offset == 1 ? "a" : "b", of: "carol")
        }
        return window
    }

    @Test("forgets the deadline and the member of a delivery that is requeued or removed")
    func forgetting() {
        var window = groupWindow(count: 4)
        window.remove(2)
        window.requeue(3)
        window.requeueDeliveries(of: "a")
        #expect(window.next?.offset == 1)
        window.markNextSent(until: .after(.seconds(9)), to: "b", of: "carol")
        window.requeueDeliveries(of: "a")
        #expect(window.next?.offset == 3)
        let overdue: [PendingDelivery] = window.overdueDeliveries(at: .after(.seconds(5)))
        #expect(overdue.map(\.offset) == [4] && window.nextTimeout == .after(.seconds(9)))
    }

    @Test("does not visit all deliveries for a timeout, or for a member that leaves")
    func noScan() {
        func cost(count: UInt64) -> Int? {
            var window = groupWindow(count: count)
            return InstructionCount.of {
                precondition(window.overdueDeliveries(at: .after(.seconds(1))).count == 1)
                window.requeueDeliveries(of: "a")
            }
        }
        _ = cost(count: 100)
        guard let few = cost(count: 100), let many = cost(count: 5_000) else { return }
        #expect(many < 2 * few)
    }

    @Test("skips 0 and the numbers in use when its numbers wrap around")
    mutating func numbers() {
        var earlier = window
        earlier.append(delivery(1))
        window.restore(earlier.stored, lastNumber: .max)
        window.append(delivery(2))
        #expect(window.lastNumber == 2 && window.stored.map(\.offset) == [1, 2])
    }
}

@Suite("The saves of a consumer")
struct ConsumerSavesTests {
    private var saves = ConsumerSaves(of: 1)
    private var turn = Turn()

    @Test("are delayed unless something waits for them")
    mutating func delay() {
        saves.noteProgress(&turn)
        #expect(turn.nextDeadline == .after(.seconds(1)))
        saves.saveSoon(&turn)
        #expect(turn.nextDeadline == .zero)
    }

    @Test("run one at a time, with a pause after a large record")
    mutating func oneAtATime() {
        saves.started(through: 0)
        saves.encoded(size: 128 << 10, at: .zero)
        saves.saveSoon(then: .reply(.done, .named("1")), &turn)
        #expect(turn.nextDeadline == .distantFuture)
        _ = saves.succeeded(&turn)
        #expect(turn.nextDeadline == .after(.milliseconds(50)) && saves.requests.count == 1)
    }

    @Test("refuse only the requests of a failed save, and are tried again")
    mutating func failure() {
        saves.saveSoon(then: .reply(.done, .named("1")), &turn)
        saves.started(through: 0)
        saves.saveSoon(then: .reply(.done, .named("2")), &turn)
        let refused = saves.failed(&turn)
        #expect(refused.map(\.id) == [Array("1".utf8)] && saves.requests.map(\.id) == [Array("2".utf8)])
        #expect(turn.nextDeadline == .after(.seconds(1)))
    }
}

@Suite("The reader of a consumer")
struct ConsumerReaderTests {
    private var reader = ConsumerReader(keepsCursors: true)

    @Test("skips a parked topic, which then goes to the end of the queue")
    mutating func parking() {
        for name in ["a", "b"] { reader.catchUp(in: topic(name)) }
        reader.park(topic("a"))
        #expect(reader.nextTopic == topic("b") && reader.isBehind(in: topic("a")))
        reader.unparkAll()
        #expect(reader.nextTopic == topic("b"))
        reader.park(topic("b"))
        #expect(reader.nextTopic == topic("a"))
    }

    @Test("returns many parked topics to the queue in portions, and each of them once")
    mutating func unparking() {
        let names = (0..<100).map { topic("t/\($0)") }
        for name in names {
            reader.catchUp(in: name)
            reader.park(name)
        }
        reader.unparkAll()
        var portions: [[TopicName]] = []
        while reader.nextTopic != nil, portions.count <= names.count {
            var portion: [TopicName] = []
            while let name = reader.nextTopic {
                portion.append(name)
                reader.park(name)
            }
            portions.append(portion)
            reader.unparkDue()
        }
        let all = Array(portions.joined())
        #expect(portions.count > 1 && all == names)
    }

    @Test("reads a message again after a rewind, and ignores the read that was running")
    mutating func rewinding() {
        var cursor = Cursor()
        cursor.advance(partition, to: 5)
        reader.restore(cursor, in: topic("a"))
        reader.catchUp(in: topic("a"))
        reader.readStarted(ReadID(rawValue: 1), for: .backlog(topic("a")))
        reader.rewind(before: delivery(4))
        let isIgnored = reader.readEnded(ReadID(rawValue: 1)) == nil
        #expect(isIgnored && reader.nextTopic == nil)
        #expect(reader.hasRead(3, of: partition, in: topic("a")) && !reader.hasRead(4, of: partition, in: topic("a")))
    }
}

@Suite("The write budget of the consumer directory")
struct WriteBudgetTests {
    @Test("charges only large records, to their own user, and pays the debt off over time")
    func debt() {
        var budget = WriteBudget()
        for _ in 0..<10_000 { budget.charge(4_096, to: "bob", at: .zero) }
        for _ in 0..<6 { budget.charge(4_096 + (4 << 20), to: "alice", at: .zero) }
        #expect(budget.debt(of: "alice", at: .zero) == .seconds(2) && budget.debt(of: "bob", at: .zero) == .zero)
        #expect(budget.debt(of: "alice", at: .after(.seconds(2))) == .zero)
    }
}

@Suite("The review queue of the consumer directory")
struct ReviewQueueTests {
    @Test("returns a limited number of consumers at a time, and a delayed one when it is due")
    func portions() {
        var (queue, turn) = (ReviewQueue(), Turn())
        let keys = (0...UInt8(130)).map { ConsumerKey.exclusive(user: [], name: [$0]) }
        queue.schedule(keys[0], after: .seconds(1), &turn)
        for key in keys.dropFirst() { queue.append(key, &turn) }
        let portions = (0..<2).map { _ in queue.removeDue(&turn) }
        #expect(portions == [Array(keys[1...128]), Array(keys[129...])] && turn.nextDeadline == .after(.seconds(1)))
        var later = Turn(after: .seconds(1))
        let delayed = queue.removeDue(&later)
        #expect(delayed == [keys[0]])
    }

    @Test("reviews all stored consumers in portions, and keeps no changed consumer waiting behind them")
    func allConsumers() {
        var (queue, turn) = (ReviewQueue(), Turn())
        let stored = (0..<1_000).map { ConsumerKey.exclusive(user: [], name: Array("\($0)".utf8)) }
        let changed = ConsumerKey.exclusive(user: [1], name: [])
        queue.appendAll(stored, &turn)
        queue.append(changed, &turn)
        var portions: [[ConsumerKey]] = []
        while turn.nextDeadline < .distantFuture, portions.count < 100 {
            turn = Turn()
            portions.append(queue.removeDue(&turn))
        }
        #expect(portions.count == 8 && portions.first?.first == changed)
        #expect(Set(portions.joined()) == Set(stored + [changed]))
    }

    @Test("reaches every stored consumer although the peers keep changing, and then reviews all of them again")
    func repeatedPasses() {
        var (queue, turn) = (ReviewQueue(), Turn())
        let stored = (0..<1_000).map { ConsumerKey.exclusive(user: [], name: Array("\($0)".utf8)) }
        var (first, second): ([ConsumerKey], [ConsumerKey]) = ([], [])
        for _ in 0..<8 {
            queue.appendAll(stored, &turn)
            first += queue.removeDue(&turn)
        }
        for _ in 0..<20 { second += queue.removeDue(&turn) }
        #expect(Set(first) == Set(stored))
        #expect(Set(second) == Set(stored) && second.count == stored.count)
    }
}
