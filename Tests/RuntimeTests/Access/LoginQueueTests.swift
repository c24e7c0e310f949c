import Model
import Runtime
import Testing

@Suite("The login queue")
struct LoginQueueTests {
    /// Each login is the number of its address.
    private typealias Queue = LoginQueue<Int>

    private let honest = 999

    private func address(_ number: Int) -> NetworkAddress? { NetworkAddress("10.0.\(number / 256).\(number % 256)") }

    @discardableResult
    private func enqueue(_ number: Int, _ queue: inout Queue, at now: MonotonicTime = .zero) -> Int? {
        queue.enqueue(number, from: address(number), at: now)
    }

    @Test("serves equal addresses in order of arrival, and refuses the newest when it is full")
    func order() {
        var queue = Queue(at: .zero)
        for number in 0..<Queue.capacity { #expect(enqueue(number, &queue) == nil) }
        #expect(enqueue(honest, &queue) == honest)
        for number in 0..<Queue.capacity { #expect(queue.next() == number) }
        #expect(queue.next() == nil)
    }

    @Test("checks an address that has failed, although correct logins keep coming")
    func noStarvation() {
        var queue = Queue(at: .zero)
        enqueue(1, &queue)
        #expect(queue.next() == 1)
        queue.endLogin(from: address(1), failed: true)
        enqueue(1, &queue)
        let checked = (0...Queue.overtakingLimit).map { _ in
            enqueue(honest, &queue)
            defer { queue.endLogin(from: address(honest), failed: false) }
            return queue.next()
        }
        #expect(checked.last == 1)
    }

    @Test("counts a login against its address until the check ends")
    func limitOfAddress() {
        var queue = Queue(at: .zero)
        for _ in 0..<Queue.capacityOfAddress { enqueue(1, &queue) }
        #expect(queue.next() == 1)
        #expect(!queue.hasRoom(for: address(1)) && queue.hasRoom(for: address(2)))
        queue.endLogin(from: address(1), failed: false)
        #expect(queue.hasRoom(for: address(1)))
    }

    @Test("checks a newcomer first, however many addresses keep the queue full", arguments: [8, 64, 500])
    func attack(addresses: Int) {
        var queue = Queue(at: .zero)
        for _ in 0..<Queue.capacityOfAddress {
            for number in 0..<addresses { enqueue(number, &queue) }
        }
        let displaced = enqueue(honest, &queue)
        #expect(displaced != nil && displaced != honest)
        #expect(queue.next() == honest)
    }

    @Test(
        "puts an address that retries before one that failed or left, until that is forgotten",
        arguments: [true, false])
    func failures(leaves: Bool) {
        var queue = Queue(at: .zero)
        enqueue(1, &queue)
        if leaves {
            let abandoned = queue.removeAbandoned { $0 == 1 }
            #expect(abandoned == [1])
        } else {
            #expect(queue.next() == 1)
            queue.endLogin(from: address(1), failed: true)
        }
        #expect(queue.next() == nil)

        enqueue(1, &queue)
        for _ in 0..<5 {
            enqueue(honest, &queue)
            #expect(queue.next() == honest)
            queue.endLogin(from: address(honest), failed: false)
        }
        enqueue(honest, &queue, at: .zero + LoginThrottle.failureLifetime * 2)
        #expect(queue.next() == 1)
    }
}
