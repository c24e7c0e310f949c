import Model

/// The registry records of a peer that this node must have before it serves clients, after a start or a stall.
///
/// The target stops growing soon after the peer's first report. Otherwise, clients that keep changing topics could
/// make the node wait for ever. Later changes are safe to leave out: a peer does not confirm a private topic without
/// a connected node.
struct RegistryTarget {
    /// How long further reports raise the target. The first report lacks records that the peer has not synced yet.
    private static let growthTime = Duration.seconds(10)

    private var positions: [Origin: UInt64] = [:]
    /// The positions that the peer has reported, but could not deliver.
    private var unavailable: [Origin: UInt64] = [:]
    private var firstReport: MonotonicTime?

    /// Notes which records the peer has.
    mutating func reported(_ vector: VersionVector, at now: MonotonicTime) {
        let first = firstReport ?? now
        firstReport = first
        guard now - first < Self.growthTime else { return }
        for origin in vector.origins { positions[origin] = vector[origin, .system] }
    }

    /// Lets the target grow again, because the peer may have confirmed changes without this node.
    mutating func reopen() { firstReport = nil }

    /// Notes that the peer has sent all that it can of `origin`. That is less than it has reported if its log has
    /// forgotten this run, or is damaged. Waiting for the rest might never end.
    mutating func pulled(_ origin: Origin, held: VersionVector) {
        unavailable[origin] = positions[origin].flatMap { $0 > held[origin, .system] ? $0 : nil }
    }

    /// Whether the peer's last answer lacked records of `origin` that the peer has reported.
    func isUnavailable(_ origin: Origin) -> Bool { unavailable[origin] != nil }

    /// Whether the peer may still deliver records of `origin` that belong to the target and are not in `held`.
    func awaits(_ origin: Origin, held: VersionVector) -> Bool {
        positions[origin, default: 0] > max(held[origin, .system], unavailable[origin, default: 0])
    }

    /// Whether `held` includes all records of the target that the peer can deliver.
    func isReached(by held: VersionVector) -> Bool { !positions.keys.contains { awaits($0, held: held) } }
}
