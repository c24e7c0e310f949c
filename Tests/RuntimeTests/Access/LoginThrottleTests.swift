import Model
import Runtime
import Testing

@Suite("The login throttle")
struct LoginThrottleTests {
    private let here = NetworkAddress("192.0.2.1")
    private let elsewhere = NetworkAddress("192.0.2.2")

    private func second(_ count: Int64) -> MonotonicTime { MonotonicTime(nanoseconds: count * 1_000_000_000) }

    /// Tries this many wrong passwords, each as soon as it is allowed. Returns the time after the last one.
    private func fail(
        _ count: Int, _ throttle: inout LoginThrottle, user: (Int) -> String = { _ in "ann" }, at start: MonotonicTime
    ) -> MonotonicTime {
        var now = start
        for number in 0..<count {
            if let delay = throttle.admitAttempt(user: user(number), from: here, at: now) {
                now = now + delay
                #expect(throttle.admitAttempt(user: user(number), from: here, at: now) == nil)
            }
            throttle.recordFailure(user: user(number), from: here, at: now)
        }
        return now
    }

    @Test("increases the delay after each wrong password, but only for this user from this address")
    func combination() {
        var throttle = LoginThrottle(at: .zero)
        for delay in [1, 2, 4, 8, 16, 32, 60, 60] as [Int64] {
            let count = delay == 1 ? LoginThrottle.freeAttemptsForUser : 1
            let now = fail(count, &throttle, at: .zero)
            #expect(throttle.admitAttempt(user: "ann", from: here, at: now) == .seconds(delay))
            #expect(throttle.admitAttempt(user: "ann", from: elsewhere, at: now) == nil, "the user is not locked out")
            #expect(throttle.admitAttempt(user: "bob", from: here, at: now) == nil, "nor are others at that address")
        }
    }

    @Test("delays an address that tries many users")
    func spraying() {
        var throttle = LoginThrottle(at: .zero)
        let now = fail(LoginThrottle.freeAttemptsForAddress, &throttle, user: { "user\($0)" }, at: .zero)
        #expect(throttle.admitAttempt(user: "another", from: here, at: now) == .seconds(1))
        #expect(throttle.admitAttempt(user: "another", from: elsewhere, at: now) == nil)
    }

    @Test("checks one password at a time during a delay, and resets after a correct one")
    func success() {
        var throttle = LoginThrottle(at: .zero)
        let now = fail(LoginThrottle.freeAttemptsForUser, &throttle, at: .zero) + .seconds(1)
        #expect(throttle.admitAttempt(user: "ann", from: here, at: now) == nil)
        #expect(throttle.admitAttempt(user: "ann", from: here, at: now) == .seconds(1))
        throttle.recordSuccess(user: "ann", from: here)
        #expect(fail(LoginThrottle.freeAttemptsForUser - 1, &throttle, at: now) == now)
    }

    @Test("forgets old attempts, and limits its memory")
    func memory() {
        var throttle = LoginThrottle(at: .zero)
        _ = fail(LoginThrottle.freeAttemptsForUser, &throttle, at: .zero)
        for round in 1...2 as ClosedRange<Int64> {
            let time = MonotonicTime.zero + LoginThrottle.failureLifetime * Int(round)
            throttle.recordFailure(user: "bob", from: elsewhere, at: time)
        }
        #expect(fail(LoginThrottle.freeAttemptsForUser - 1, &throttle, at: second(2_000)) == second(2_000))

        throttle = LoginThrottle(at: .zero)
        _ = fail(LoginThrottle.freeAttemptsForUser, &throttle, at: .zero)
        for number in 0...(2 * LoginThrottle.capacity) {
            throttle.recordFailure(user: "\(number)", from: elsewhere, at: .zero)
        }
        #expect(throttle.admitAttempt(user: "ann", from: here, at: .zero) == nil)
    }
}
