import Broker
import Dispatch
import Model
import Synchronization

/// Checks passwords. Each check needs 32 MiB of memory and a noticeable fraction of a second, so the checks run one at
/// a time on a dedicated thread.
///
/// Logins wait for their check in a ``LoginQueue``. An address that sends wrong passwords must also wait between
/// attempts (``LoginThrottle``).
final class LoginService: Sendable {
    /// Why a login failed.
    enum Failure: Error {
        case refused(Refusal)
        /// The password was not checked; the client can retry after the delay.
        case tooMany(String, retryAfter: Duration)
    }

    /// A login that waits for its password check.
    private struct Login: Sendable {
        let name: String
        let password: String
        let address: NetworkAddress?
        let isAbandoned: @Sendable () -> Bool
        let continuation: CheckedContinuation<Result<UserFile.User, Failure>, Never>

        func fail(_ failure: Failure) { continuation.resume(returning: .failure(failure)) }
    }

    private struct State {
        var throttle: LoginThrottle
        var logins: LoginQueue<Login>
        /// Whether the thread is working through `logins`.
        var isChecking = false

        mutating func dropAbandonedLogins() {
            for login in logins.removeAbandoned(where: { $0.isAbandoned() }) { login.fail(LoginService.busy) }
        }
    }

    private static let wrong = Failure.refused(.authenticationFailed("user or password is wrong"))
    private static let busy = Failure.tooMany("too many logins are in progress on this node", retryAfter: .seconds(5))

    private let inUse: InUse<Authentication>
    private let queue = DispatchQueue(label: "roost.login")
    private let state: Mutex<State>
    private let memoryLimit: Int?

    private let clock: @Sendable () -> Now

    /// - Parameter memoryLimit: the memory limit of the process in bytes; nil if there is none.
    init(authentication: InUse<Authentication>, memoryLimit: Int?, clock: @escaping @Sendable () -> Now) {
        self.memoryLimit = memoryLimit
        inUse = authentication
        self.clock = clock
        let now = clock().monotonic
        state = Mutex(State(throttle: LoginThrottle(at: now), logins: LoginQueue(at: now)))
    }

    /// Checks a password and creates a token for the user.
    ///
    /// - Parameters:
    ///   - address: the client's address; nil if unknown.
    ///   - isAbandoned: tells whether the client has left. If it has, the password is not checked. Any thread can call
    ///     this function.
    func token(
        name: String, password: String, from address: NetworkAddress?, isAbandoned: @escaping @Sendable () -> Bool
    ) async throws(Failure) -> (token: String, expiry: WallTime) {
        // No user can have an invalid name, so refuse such a name at once. This keeps arbitrarily long names out of the
        // login throttle's memory.
        guard UserFile.isValid(name: name) else { throw Self.wrong }
        let outcome: Result<UserFile.User, Failure> = await withCheckedContinuation { continuation in
            enqueue(
                Login(
                    name: name, password: password, address: address?.subscriber, isAbandoned: isAbandoned,
                    continuation: continuation))
        }
        let user = try outcome.get()
        do throws(Refusal) {
            return try Self.token(for: user, inUse.value, at: clock().wall, renewableUntil: nil)
        } catch {
            throw .refused(error)
        }
    }

    /// Like ``token(name:password:from:isAbandoned:)``, but the error for a throttled login has no retry delay. Use it
    /// for protocols that cannot tell a client when to retry.
    func result(
        name: String, password: String, from address: NetworkAddress?, isAbandoned: @escaping @Sendable () -> Bool
    ) async -> Result<String, Refusal> {
        do throws(Failure) {
            let login = try await token(name: name, password: password, from: address, isAbandoned: isAbandoned)
            return .success(login.token)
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

    /// Queues a login. Refuses it if its address has too many logins in progress, or has recently sent too many wrong
    /// passwords.
    private func enqueue(_ login: Login) {
        let now = clock().monotonic
        let mustStart: Bool = state.withLock { state in
            state.dropAbandonedLogins()
            guard state.logins.hasRoom(for: login.address) else {
                login.fail(.tooMany("too many logins from your address are in progress", retryAfter: .seconds(1)))
                return false
            }
            if let delay = state.throttle.admitAttempt(user: login.name, from: login.address, at: now) {
                login.fail(.tooMany("too many wrong passwords came from your address", retryAfter: delay))
                return false
            }
            let displaced = state.logins.enqueue(login, from: login.address, at: now)
            displaced?.fail(Self.busy)
            return !exchange(&state.isChecking, with: true)
        }
        guard mustStart else { return }
        queue.async {
            while let next = self.nextLogin() { self.check(next) }
        }
    }

    private func nextLogin() -> Login? {
        state.withLock { state in
            state.dropAbandonedLogins()
            let login = state.logins.next()
            state.isChecking = login != nil
            return login
        }
    }

    /// Returns whether the node can afford a password check. Kills the workers of queries if that makes enough room.
    private func makeRoomForCheck() -> Bool {
        guard let limit = memoryLimit else { return true }
        // A check may take the node to 125% of its limit. A default container allows 133%, but other memory can grow
        // during the check. A node that is within its limit always checks passwords, or else nobody
        // could log in to a very small node.
        let peak: Int = MemoryEmergency(limit: limit).ceiling
        let level: Int = max(limit, peak - PasswordHash.memoryBytes) - SocketMemory.lastTotal
        // The allocator may still hold the memory of the previous check. That matters only if room is scarce.
        if Int(clamping: ProcessUsage.memory) > level / 2 { ProcessHeap.releaseFreePages() }
        let room: Int = level - Int(clamping: ProcessUsage.memory)
        guard room >= 0 else { return false }
        RunningWorkers.shrink(toFit: room)
        return true
    }

    private func check(_ login: Login) {
        guard makeRoomForCheck() else {
            state.withLock { $0.logins.endLogin(from: login.address, failed: false) }
            return login.fail(.tooMany("this node is short of memory", retryAfter: .seconds(5)))
        }
        let user = inUse.value.users.authenticate(name: login.name, password: login.password)
        let now = clock().monotonic
        state.withLock { state in
            state.logins.endLogin(from: login.address, failed: user == nil)
            if user == nil {
                state.throttle.recordFailure(user: login.name, from: login.address, at: now)
            } else {
                state.throttle.recordSuccess(user: login.name, from: login.address)
            }
        }
        guard let user else { return login.fail(Self.wrong) }
        login.continuation.resume(returning: .success(user))
    }
}
