import Model

/// The records that a peer had when it first reported them. A starting node stores these before it serves clients.
///
/// Unlike a ``RegistryTarget``, this does not grow with later reports, because publishers never pause.
struct ReplayTarget {
    /// A long report comes in several parts. This is how long they may take.
    private static let reportTime = Duration.seconds(10)

    /// For each origin, one position for each ``Slot``.
    private var positions: [Origin: [UInt64]] = [:]
    private var firstReport: MonotonicTime?

    /// Notes which records the peer has.
    mutating func reported(_ vector: VersionVector, at now: MonotonicTime) {
        let first = firstReport ?? now
        firstReport = first
        guard now - first < Self.reportTime else { return }
        for origin in vector.origins where positions[origin] == nil { positions[origin] = vector.positions(of: origin) }
    }

    /// Notes that the peer has sent all that it can of `origin`. The rest will not come from this peer.
    mutating func pulled(_ origin: Origin, held: VersionVector) {
        positions[origin] = positions[origin].map { zip($0, held.positions(of: origin)).map { min($0, $1) } }
    }

    /// How many records of the target are not in `held`.
    func countMissing(from held: VersionVector) -> UInt64 {
        var missing: UInt64 = 0
        for (origin, target) in positions {
            let own = held.positions(of: origin)
            for (slot, position) in target.enumerated() {
                missing = missing.addingWithSaturation(position - min(position, own.isEmpty ? 0 : own[slot]))
            }
        }
        return missing
    }
}
