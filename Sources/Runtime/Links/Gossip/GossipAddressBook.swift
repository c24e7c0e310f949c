import Model

/// Resolves and caches addresses. Names are looked up in the background.
///
/// One DNS name often resolves to all nodes, for example the name of a Kubernetes headless service. So when the node
/// greets a host (``GossipSocket/sendHello(to:)``), it looks up the name again. It then sends the handshake message to
/// every address that it finds.
final class GossipAddressBook {
    private struct Entry {
        /// The addresses in the resolver's order; empty if the name was unknown.
        var addresses: [GossipAddress]
        var expiry: MonotonicTime
    }

    private let resolver: GossipResolver
    private let family: Int32
    private let settings: GossipSettings
    private var entries: [HostPort: Entry] = [:]
    private var pendingHellos: Set<HostPort> = []

    init(family: Int32, settings: GossipSettings, resolver: GossipResolver) {
        self.family = family
        self.settings = settings
        self.resolver = resolver
    }

    /// Returns the first address of a host, or nil if none is known. If the cache entry has expired, this starts a new
    /// lookup and keeps returning the old address until the answer arrives.
    func address(of hostPort: HostPort, at now: MonotonicTime) -> GossipAddress? {
        if let entry = entries[hostPort], entry.expiry > now { return entry.addresses.first }
        if let address = literal(hostPort) {
            store(Entry(addresses: [address], expiry: .distantFuture), for: hostPort)
            return address
        }
        let known = entries[hostPort]?.addresses ?? []
        // If the resolver's queue is full, the lookup is retried when the next packet is sent.
        if resolver.ask(hostPort) { store(Entry(addresses: known, expiry: now + settings.nameLifetime), for: hostPort) }
        return known.first
    }

    /// Returns the addresses that should get a handshake message (hello) now. If a host name must be looked up first,
    /// the result is empty, and ``resolved(_:to:at:)`` returns the addresses later.
    func addressesForHello(of hostPort: HostPort) -> [GossipAddress] {
        if let address = literal(hostPort) { return [address] }
        guard resolver.ask(hostPort), pendingHellos.count < settings.addressLimit else {
            return entries[hostPort]?.addresses ?? []
        }
        pendingHellos.insert(hostPort)
        return []
    }

    /// Caches the addresses that a lookup of a peer's host name has found.
    ///
    /// - Returns: the peer's addresses if a handshake with that peer was waiting for the lookup; otherwise an empty
    ///   array.
    func resolved(_ hostPort: HostPort, to found: [GossipAddress], at now: MonotonicTime) -> [GossipAddress] {
        // If a name is temporarily unknown, keep its last addresses and look it up again soon.
        let addresses = found.isEmpty ? entries[hostPort]?.addresses ?? [] : found
        let lifetime = found.isEmpty ? settings.failedNameLifetime : settings.nameLifetime
        store(Entry(addresses: addresses, expiry: now + lifetime), for: hostPort)
        return pendingHellos.remove(hostPort) == nil ? [] : addresses
    }

    private func literal(_ hostPort: HostPort) -> GossipAddress? {
        GossipAddress.resolve(hostPort, family: family, numeric: true).first
    }

    private func store(_ entry: Entry, for hostPort: HostPort) {
        if entries.count >= settings.addressLimit, entries[hostPort] == nil { entries.removeAll() }
        entries[hostPort] = entry
    }
}
