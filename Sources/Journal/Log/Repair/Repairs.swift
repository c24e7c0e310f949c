import Model

/// The damage in the log, and the records received to repair it.
///
/// The log finds the damage and determines which records may be lost. The node asks its peers for those records, and
/// passes the answers to the log. While the answers are pending, reads that need these records wait, and the log does
/// not report the records to peers as permanently lost.
struct Repairs: Sendable {
    /// The damage in one segment.
    struct Damage: Sendable {
        var parts: [Part]
        var missingRuns: [MissingRange]
        /// The records received from peers, and their total size in bytes.
        var found: [Record] = []
        var foundBytes = 0

        /// Buffers a record from a peer, if there is room.
        mutating func addFound(_ record: Record) {
            let cost = RecordBuffer.cost(of: record)
            // Limit the buffer, so that a peer cannot fill this node's memory. The buffer only needs room for the lost
            // records, so its limit depends on the size of the segment's damaged parts.
            let room = parts.reduce(Segment.markInterval) { $0 + 8 * $1.range.count }
            guard foundBytes + cost <= room else { return }
            found.append(record)
            foundBytes += cost
        }

        /// Records the outcome of asking the peers for a range of missing records.
        mutating func resolve(_ run: AbsentRange, _ outcome: RepairOutcome) {
            for index in missingRuns.indices where missingRuns[index].run == run {
                missingRuns[index].state = outcome == .answered ? .answered : .unavailable
            }
        }
    }

    /// A damaged byte range of a file. The lost records had local sequence numbers greater than `after` and less than
    /// `before`.
    struct Part: Sendable, Equatable {
        var range: Range<Int>
        let after: UInt64
        var before: UInt64
    }

    /// A range of consecutive records from one journal that may have been lost when a segment was damaged.
    struct MissingRange: Sendable {
        let run: AbsentRange
        /// The damaged byte ranges of the segment that may have held the missing records, as indices into
        /// ``Damage/parts``.
        let parts: ClosedRange<Int>
        var state = State.requested
    }

    enum State: Sendable {
        /// The records are being requested from peers.
        case requested
        /// No reachable member has the records, but an unreachable one may.
        case unavailable
        /// All members have answered. Nothing more will come.
        case answered
    }

    /// The known damage in each segment, keyed by segment number.
    var damaged: [UInt32: Damage] = [:]
    /// The segments that must be examined because a read found damage in them.
    var suspects: Set<UInt32> = []
    /// Whether damaged records are repaired from copies on peers. If false, they are treated as lost.
    var isEnabled = false
    /// A counter that increases whenever waiting reads should be tried again.
    var version: UInt64 = 0
    var counters = RepairCounters()

    /// Whether reads must wait for a pending repair.
    var isPending: Bool {
        isEnabled
            && (!suspects.isEmpty
                || damaged.values.contains { !$0.found.isEmpty || $0.missingRuns.contains { $0.state == .requested } })
    }

    /// Checks whether a pending repair may still restore any of the records `from...to` that `origin` wrote to `slot`.
    /// If so, the log must not yet tell peers that these records are lost.
    ///
    /// - Returns: the earliest place in the log where such a record could be restored, as a local sequence number.
    ///   Returns nil if no repair is pending for these records.
    func firstRecoverable(_ origin: Origin, _ slot: Slot, from: UInt64, to: UInt64) -> UInt64? {
        guard isEnabled, !damaged.isEmpty else { return nil }
        return damaged.values.compactMap { damage in
            damage.missingRuns.filter { missing in
                // Even after all peers have answered, the repair is pending until the received records are written to
                // the segment.
                (missing.state != .answered || !damage.found.isEmpty) && missing.run.origin == origin
                    && missing.run.slot == slot && missing.run.from <= to && missing.run.to >= from
            }
            .map { damage.parts[$0.parts.lowerBound].after + 1 }.min()
        }
        .min()
    }
}

/// The totals of damage and repairs since the log was opened.
package struct RepairCounters: Sendable, Equatable {
    /// The number of damaged parts found.
    package var partsFound: UInt64 = 0
    /// The number of records that were recovered from peers and written back to the log.
    package var recordsRepaired: UInt64 = 0
    /// The number of repaired segments.
    package var segmentsRepaired: UInt64 = 0
    /// The number of bytes that the scrub (the background check for damage) has checked.
    package var bytesScrubbed: UInt64 = 0
    /// How many times the background check for damage has read all closed segments.
    package var passes: UInt64 = 0

    package init() {}
}

/// The result of examining segments.
package struct FoundDamage: Sendable {
    /// Newly found damaged parts.
    package var holes: [LogHole] = []
    /// The journal positions of the records that may have been in the damaged parts. These records must be requested
    /// from peers.
    package var missing: [AbsentRange] = []

    package init() {}

    package var isEmpty: Bool { holes.isEmpty && missing.isEmpty }
}
