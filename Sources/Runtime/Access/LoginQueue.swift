import Model

/// The logins that wait for a password check. The queue favors the addresses that have caused the least trouble, so an
/// attack from many addresses does not keep other clients out.
///
/// Each address has a ``Rank``. The login with the lowest rank is checked next. If the queue overflows, the login with
/// the highest rank loses its place. Logins of equal rank are served in order of arrival.
///
/// At least every eighth check goes to the oldest login. Otherwise, a client that has mistyped its password once could
/// wait forever behind a steady stream of correct logins.
package struct LoginQueue<Login> {
    /// The maximum number of waiting logins.
    package static var capacity: Int { 64 }
    /// The maximum number of logins in progress from one address. A login is in progress until its check ends.
    package static var capacityOfAddress: Int { 8 }

    /// How many times in a row a newer login may be checked before the oldest one.
    package static var overtakingLimit: Int { 7 }

    /// What an address has done recently.
    private struct History {
        /// The logins that had a wrong password, or whose client left before the check.
        var failures = 0
        var attempts = 0
    }

    /// Ranks are compared by `load`, and then by `attempts`.
    ///
    /// - `load` is the number of the address's recent failures plus its logins in progress.
    /// - `attempts` is the number of its recent logins. This reveals a busy attacker before any check has failed. It
    ///   only breaks ties, so that an honest client that retries still comes before addresses with failures.
    private typealias Rank = (load: Int, attempts: Int)

    /// The waiting logins, oldest first.
    private var waiting: [(login: Login, address: NetworkAddress?)] = []
    private var inProgress: [NetworkAddress?: Int] = [:]
    /// The login history of each address is in one of two tables, `recent` and `older`. The tables have the same time
    /// and size limits as those of ``LoginThrottle``.
    private var recent: [NetworkAddress?: History] = [:]
    private var older: [NetworkAddress?: History] = [:]
    private var recentSince: MonotonicTime
    /// How many times in a row a newer login was checked before the oldest one.
    private var overtakings = 0

    package init(at now: MonotonicTime) {
        recentSince = now
    }

    /// Whether the address is below its limit of logins in progress.
    package func hasRoom(for address: NetworkAddress?) -> Bool {
        inProgress[address, default: 0] < Self.capacityOfAddress
    }

    /// Adds a login. If the queue overflows, removes and returns a login from the most suspicious address (the highest
    /// ``Rank``). This can be the login that was just added.
    package mutating func enqueue(_ login: Login, from address: NetworkAddress?, at now: MonotonicTime) -> Login? {
        forgetOldHistories(at: now)
        updateHistory(of: address) { $0.attempts += 1 }
        inProgress[address, default: 0] += 1
        waiting.append((login, address))
        guard waiting.count > Self.capacity else { return nil }
        let ranks = waiting.map { rank(of: $0.address) }
        guard let index = ranks.indices.reversed().max(by: { ranks[$0] < ranks[$1] }) else { return nil }
        let displaced = waiting.remove(at: index)
        endLogin(from: displaced.address, failed: false)
        return displaced.login
    }

    /// Removes and returns the login to check next. Call ``endLogin(from:failed:)`` after the check.
    package mutating func next() -> Login? {
        let ranks = waiting.map { rank(of: $0.address) }
        guard let best = ranks.indices.min(by: { ranks[$0] < ranks[$1] }) else { return nil }
        let index = overtakings < Self.overtakingLimit ? best : 0
        overtakings = index == 0 ? 0 : overtakings + 1
        return waiting.remove(at: index).login
    }

    /// Records that a login is no longer in progress.
    package mutating func endLogin(from address: NetworkAddress?, failed: Bool) {
        let remaining = inProgress[address, default: 1] - 1
        inProgress[address] = remaining > 0 ? remaining : nil
        if failed { updateHistory(of: address) { $0.failures += 1 } }
    }

    /// Removes and returns the logins whose clients have disconnected. These logins count as failures. Otherwise, an
    /// attacker could keep a high priority in the queue by always disconnecting just before the password check.
    package mutating func removeAbandoned(where isAbandoned: (Login) -> Bool) -> [Login] {
        var abandoned: [Login] = []
        for index in waiting.indices.reversed() where isAbandoned(waiting[index].login) {
            let entry = waiting.remove(at: index)
            endLogin(from: entry.address, failed: true)
            abandoned.append(entry.login)
        }
        return abandoned
    }

    private func rank(of address: NetworkAddress?) -> Rank {
        let past = history(of: address)
        return (past.failures + inProgress[address, default: 0], past.attempts)
    }

    private func history(of address: NetworkAddress?) -> History { recent[address] ?? older[address] ?? History() }

    private mutating func updateHistory(of address: NetworkAddress?, _ change: (inout History) -> Void) {
        var updated = history(of: address)
        change(&updated)
        recent[address] = updated
    }

    private mutating func forgetOldHistories(at now: MonotonicTime) {
        let (age, lifetime) = (now - recentSince, LoginThrottle.failureLifetime)
        guard age >= lifetime || recent.count >= LoginThrottle.capacity else { return }
        // Halve the counts. Otherwise, they would grow forever for an address that is in daily use.
        let halved = recent.mapValues { History(failures: $0.failures / 2, attempts: $0.attempts / 2) }
        (older, recent, recentSince) = (age >= lifetime * 2 ? [:] : halved, [:], now)
    }
}

extension LoginQueue: Sendable where Login: Sendable {}
