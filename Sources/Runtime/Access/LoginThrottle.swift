import Model

/// Delays logins after wrong passwords.
///
/// The first few failures cause no delay. After those, each failure doubles the delay. An attempt made during the delay
/// is refused without a password check, and does not count as a failure.
///
/// Failures are counted per IP address, and per combination of IP address and user name. Counting per user name alone
/// would let anybody lock out any user (OWASP, "Blocking Brute Force Attacks").
package struct LoginThrottle: Sendable {
    /// Delays begin once an address has sent this many wrong passwords for one user name.
    package static let freeAttemptsForUser = 5
    /// Delays begin once an address has sent this many wrong passwords in total. This limit is higher than the limit
    /// per user, because many people can share an address.
    package static let freeAttemptsForAddress = 20
    /// The maximum delay between two attempts.
    package static let maximumDelay: Duration = .seconds(60)
    /// The minimum time for which a failure counter is kept after its last failure. It is dropped sooner only after a
    /// successful login, or if there are too many counters (see `capacity`).
    package static let failureLifetime: Duration = .seconds(900)
    /// The maximum number of failure counters in each of the two tables, `recent` and `older`. When `recent` is full,
    /// it replaces `older`, and a new `recent` starts empty.
    package static let capacity = 10_000

    private enum Key: Hashable {
        case address(NetworkAddress?)
        case user(String, NetworkAddress?)

        var freeAttempts: Int {
            switch self {
            case .address: LoginThrottle.freeAttemptsForAddress
            case .user: LoginThrottle.freeAttemptsForUser
            }
        }
    }

    private struct Failures {
        var count = 0
        /// Attempts are refused until this time.
        var blocked = MonotonicTime.zero
    }

    private var recent: [Key: Failures] = [:]
    private var older: [Key: Failures] = [:]
    private var recentSince: MonotonicTime

    package init(at now: MonotonicTime) {
        recentSince = now
    }

    /// Starts a login attempt. Returns nil if it may proceed, otherwise how long to wait.
    package mutating func admitAttempt(
        user: String, from address: NetworkAddress?, at now: MonotonicTime
    ) -> Duration? {
        let keys = [Key.address(address), .user(user, address)]
        let blocked = keys.map { failures($0).blocked }.max() ?? .zero
        guard blocked <= now else { return blocked - now }
        // After too many failures, start the next delay now, before this password is checked. Otherwise an attacker
        // could try many passwords in parallel.
        for key in keys where failures(key).count >= key.freeAttempts { block(key, at: now) }
        return nil
    }

    /// Records a wrong password.
    package mutating func recordFailure(user: String, from address: NetworkAddress?, at now: MonotonicTime) {
        let age = now - recentSince
        if age >= Self.failureLifetime || recent.count >= Self.capacity {
            (older, recent, recentSince) = (age >= Self.failureLifetime * 2 ? [:] : recent, [:], now)
        }
        for key in [Key.address(address), .user(user, address)] {
            recent[key] = failures(key)
            recent[key]?.count += 1
            if failures(key).count >= key.freeAttempts { block(key, at: now) }
        }
    }

    /// Records a successful login, which clears the failures for this address and user.
    package mutating func recordSuccess(user: String, from address: NetworkAddress?) {
        (recent[.user(user, address)], older[.user(user, address)]) = (nil, nil)
        recent[.address(address)]?.blocked = .zero
    }

    private mutating func block(_ key: Key, at now: MonotonicTime) {
        var failures = failures(key)
        failures.blocked = now + Self.delay(after: failures.count - key.freeAttempts)
        recent[key] = failures
    }

    private func failures(_ key: Key) -> Failures { recent[key] ?? older[key] ?? Failures() }

    /// The delay doubles with each further failure: 1 s, 2 s, 4 s and so on, up to ``maximumDelay``.
    private static func delay(after excess: Int) -> Duration { min(maximumDelay, .seconds(1 << min(excess, 10))) }
}
