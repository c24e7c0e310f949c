import HTTPTypes
import HummingbirdCore
import Model
import Synchronization

/// The rate limit for the HTTP requests of one connection.
///
/// WebSocket connections have the same limit, but their excess requests are delayed. Excess HTTP requests are refused
/// instead, because the client is waiting for a response and can retry.
final class RequestBudget: Sendable {
    private let bucket: Mutex<TokenBucket>

    init(perSecond: Int, burst: Int, at now: MonotonicTime) {
        bucket = Mutex(TokenBucket(burst: burst, perSecond: perSecond, at: now))
    }

    /// Counts one request against the limit. A request that exceeds the limit is not counted.
    ///
    /// - Returns: how long the client must wait before it retries, or nil if the request is within the limit.
    func charge(at now: MonotonicTime) -> Duration? {
        bucket.withLock { bucket in bucket.tryAcquire(at: now) ? nil : bucket.nextToken - now }
    }

    /// Whether a request counts against the limit. Requests for public paths do not count. Backup downloads do not
    /// count either, because the request that started the backup was already counted.
    static func counts(_ request: Request) -> Bool {
        let path = request.uri.path
        return !HTTPPaths.isOpen(path) && !(request.method == .get && path.hasPrefix("/api/v1/backups/"))
    }
}

extension FrontSettings {
    /// Creates a full request budget for one HTTP connection. Returns nil if no rate limit is configured.
    var requestBudget: RequestBudget? {
        requestsPerSecond.map { RequestBudget(perSecond: $0, burst: requestBurst ?? $0, at: clock().monotonic) }
    }
}
