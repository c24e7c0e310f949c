import Broker
import Dispatch
import Model
import Synchronization

/// Checks passwords. Each check needs 32 MiB of memory and a noticeable fraction of a second, so the checks run one at
/// a time on a dedicated thread.
///
/// The number of waiting logins is bounded, in total and for each address. An address that sends wrong passwords must
/// wait between attempts (``LoginThrottle``).
final class LoginService: Sendable {
    /// The maximum number of waiting logins.
    static let maximumWaiting = 64
    /// The maximum number of waiting logins from one address.
    static let maximumWaitingOfAddress = 8

    /// Why a login failed.
    enum Failure: Error {
        case refused(Refusal)
        /// The password was not checked; the client can retry after the delay.
        case tooMany(String, retryAfter: Duration)
    }

    private struct State {
        var throttle: LoginThrottle
        var waiting = 0
        var waitingOf: [NetworkAddress?: Int] = [:]
    }

    private let inUse: InUse<Authentication>
    private let queue = DispatchQueue(label: "roost.login")
    private let state: Mutex<State>

    private let clock: @Sendable () -> Now

    init(authentication: InUse<Authentication>, clock: @escaping @Sendable () -> Now) {
        inUse = authentication
        self.clock = clock
        state = Mutex(State(throttle: LoginThrottle(at: clock().monotonic)))
    }

    /// Checks a password and creates a token for the user.
    ///
    /// - Parameter address: the client's address; nil if unknown.
    func token(
        name: String, password: String, from address: NetworkAddress?
    ) async throws(Failure) -> (token: String, expiry: WallTime) {
        let wrong = Failure.refused(.authenticationFailed("user or password is wrong"))
        // Refuse an invalid name early, because no user can have it. Otherwise, the login throttle would store names of
        // any length.
        guard UserFile.isValid(name: name) else { throw wrong }
        let address = address?.subscriber
        try admitAttempt(name, address, at: clock().monotonic)
        let authentication = inUse.value
        let user = await withCheckedContinuation { continuation in
            queue.async {
                continuation.resume(returning: authentication.users.authenticate(name: name, password: password))
            }
        }
        endAttempt(name, address, succeeded: user != nil, at: clock().monotonic)
        guard let user else { throw wrong }
        do throws(Refusal) {
            return try Self.token(for: user, authentication, at: clock().wall, renewableUntil: nil)
        } catch {
            throw .refused(error)
        }
    }

    /// Like ``token(name:password:from:)``, but the error for a throttled login has no retry delay. Use it for
    /// protocols that cannot tell a client when to retry.
    func result(name: String, password: String, from address: NetworkAddress?) async -> Result<String, Refusal> {
        do throws(Failure) {
            return .success(try await token(name: name, password: password, from: address).token)
        } catch {
            switch error {
            case .refused(let refusal): return .failure(refusal)
            case .tooMany(let reason, _): return .failure(.unavailable("\(reason): try again later"))
            }
        }
    }

    /// How long after a login the token can still be renewed: 30 days.
    static let renewalLimit: Duration = .seconds(30 * 86_400)

    /// Exchanges a login token for a newer one with the user's current roles and groups.
    func renew(_ token: String) throws(Refusal) -> (token: String, expiry: WallTime) {
        let authentication = inUse.value
        let now = clock().wall
        let (name, renewal) = try authentication.verifier.renewal(of: token, at: now)
        guard let user = authentication.users.users[name] else {
            throw .authenticationFailed("the user no longer exists")
        }
        guard user.password.identifier == renewal.passwordID else {
            throw .authenticationFailed("the password has changed: log in again")
        }
        return try Self.token(for: user, authentication, at: now, renewableUntil: renewal.deadline)
    }

    private static func token(
        for user: UserFile.User, _ authentication: Authentication, at now: WallTime, renewableUntil limit: WallTime?
    ) throws(Refusal) -> (token: String, expiry: WallTime) {
        guard let minter = authentication.minter else {
            throw .notSupported("this node cannot sign tokens: set auth-secret-file")
        }
        let expiry = now + authentication.loginLifetime
        let principal = Principal(user: user.name, groups: user.groups, roles: user.roles, expiry: expiry)
        let renewal = TokenRenewal(deadline: limit ?? now + renewalLimit, passwordID: user.password.identifier)
        return (minter.token(for: principal, at: now, renewal: renewal), expiry)
    }

    /// Counts a login as in progress. Throws if too many logins are already in progress, or if the client's address has
    /// recently sent too many wrong passwords.
    private func admitAttempt(_ name: String, _ address: NetworkAddress?, at now: MonotonicTime) throws(Failure) {
        let failure: Failure? = state.withLock { state in
            guard state.waitingOf[address, default: 0] < Self.maximumWaitingOfAddress else {
                return .tooMany("too many logins from your address are in progress", retryAfter: .seconds(1))
            }
            guard state.waiting < Self.maximumWaiting else {
                return .tooMany("too many logins are in progress on this node", retryAfter: .seconds(5))
            }
            if let delay = state.throttle.admitAttempt(user: name, from: address, at: now) {
                return .tooMany("too many wrong passwords came from your address", retryAfter: delay)
            }
            state.waiting += 1
            state.waitingOf[address, default: 0] += 1
            return nil
        }
        if let failure { throw failure }
    }

    private func endAttempt(_ name: String, _ address: NetworkAddress?, succeeded: Bool, at now: MonotonicTime) {
        state.withLock { state in
            state.waiting -= 1
            let remaining = state.waitingOf[address, default: 1] - 1
            state.waitingOf[address] = remaining > 0 ? remaining : nil
            if succeeded {
                state.throttle.recordSuccess(user: name, from: address)
            } else {
                state.throttle.recordFailure(user: name, from: address, at: now)
            }
        }
    }
}
