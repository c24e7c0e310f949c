import Broker
import Model
import Synchronization
import WebSocket

/// Limits who may connect: connections per node, connections per address, and WebSocket upgrades per second.
///
/// Shared by all loops. It is consulted once for each connection, upgrade and HTTP request.
final class AdmissionControl: Sendable {
    private let settings: FrontSettings
    private let counter = ConnectionCounter()
    private let uncounted: ConnectionPermit
    private let limiter: Mutex<UpgradeShares?>

    init(settings: FrontSettings) {
        self.settings = settings
        uncounted = ConnectionPermit(counter)
        let now = settings.clock().monotonic
        limiter = Mutex(
            settings.admission.upgradesPerSecond.map {
                UpgradeShares(burst: settings.admission.upgradeBurst, perSecond: $0, at: now)
            })
    }

    /// Counts a new connection and returns its permit. Call `end()` on the permit when the connection closes.
    ///
    /// A connection limit may be exceeded by up to `connectionMargin`. These extra connections get a permit, so that
    /// the node can send them an error response. Beyond the margin, this method returns nil, and the caller must close
    /// the connection at once.
    func accept(_ peer: NetworkAddress?) -> ConnectionPermit? {
        let address = peer.flatMap { isCounted($0) ? $0.subscriber : nil }
        let count = counter.enter()
        let ofAddress = address.map(counter.enter) ?? 0
        let permit = address.map { ConnectionPermit(counter, address: $0) } ?? uncounted
        let (limit, margin) = (settings.admission.connectionsPerAddress ?? .max, settings.admission.connectionMargin)
        if count - margin <= settings.admission.connectionLimit, ofAddress - margin <= limit { return permit }
        permit.end()
        return nil
    }

    /// Decides whether a WebSocket upgrade is allowed.
    ///
    /// If the connection comes through a trusted proxy, the limit on connections per address uses the client address
    /// that the proxy reports. The connection counts towards this limit until it closes.
    ///
    /// - Returns: nil if the upgrade is allowed. Otherwise, the reason for the refusal and the delay before a retry.
    func admit(
        forwardedFor lines: [String], on transport: Transport
    ) -> (reason: UpgradeRefusalReason, retryAfter: Duration)? {
        var pause: Duration {
            UpgradeRefusal.pause + .milliseconds(Int64.random(in: 0..<UpgradeRefusal.pause.milliseconds))
        }
        if counter.total > settings.admission.connectionLimit { return (.connections, pause) }
        var address: NetworkAddress?
        if let limit = settings.admission.connectionsPerAddress, let peer = transport.peer {
            if isProxy(peer) {
                let forwarded = forwardedAddress(lines, through: settings.admission.trustedProxies)
                address = countedAddress(ofForwarded: forwarded)
                if let address, !admit(address, limit, transport) { return (.address, pause) }
            } else if isCounted(peer) {
                address = peer.subscriber
                if counter.count(of: peer.subscriber) > limit { return (.address, pause) }
            }
        }
        let now = settings.clock().monotonic
        let delay = limiter.withLock { limiter in
            var random = SystemRandomNumberGenerator()
            return limiter?.admit(from: address, at: now, random: &random)
        }
        return delay.map { (.rate, $0) }
    }

    /// Counts a proxied connection towards the per-address limit, using the client address that the proxy reported.
    /// Returns false if that address is already at its limit.
    private func admit(_ counted: NetworkAddress, _ limit: Int, _ transport: Transport) -> Bool {
        guard counter.enter(counted) <= limit else {
            counter.leave(counted)
            return false
        }
        transport.whenClosed { [counter] in counter.leave(counted) }
        return true
    }

    /// Counts an HTTP request from a trusted proxy toward the connection limit of the client that sent it. Otherwise,
    /// one client could use up all of the node's connections by sending slow requests through the proxy.
    ///
    /// - Returns: the address to pass to ``endRequest(of:)`` when the request has finished; nil if the request is not
    ///   counted.
    /// - Throws: a refusal if the client's address is at its limit.
    func beginRequest(from peer: NetworkAddress?, forwardedFor lines: @autoclosure () -> [String]) throws(Refusal)
        -> NetworkAddress?
    {
        guard let limit = settings.admission.connectionsPerAddress, let peer, isProxy(peer),
            let counted = countedAddress(
                ofForwarded: forwardedAddress(lines(), through: settings.admission.trustedProxies))
        else { return nil }
        guard counter.enter(counted) > limit else { return counted }
        counter.leave(counted)
        throw .addressLimit
    }

    func endRequest(of address: NetworkAddress) { counter.leave(address) }

    /// The key for the per-address limit of a client behind a proxy; nil if the client's address is unknown or exempt.
    private func countedAddress(ofForwarded address: NetworkAddress?) -> NetworkAddress? {
        guard let address, !settings.admission.exemptAddresses.contains(where: { $0.contains(address) }) else {
            return nil
        }
        return address.subscriber
    }

    private func isProxy(_ address: NetworkAddress) -> Bool {
        settings.admission.trustedProxies.contains { $0.contains(address) }
    }

    /// Whether connections from `address` count towards the per-address limit. A trusted proxy's address is not
    /// counted, because the limit applies to each of the proxy's clients instead.
    private func isCounted(_ address: NetworkAddress) -> Bool {
        settings.admission.connectionsPerAddress != nil && !isProxy(address)
            && !settings.admission.exemptAddresses.contains { $0.contains(address) }
    }
}
