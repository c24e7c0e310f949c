import Journal
import Model

// Repair of damaged segments. Damage is found by normal reads, by the scrub (a background check) and by recovery at
// startup. The lost records are requested from peers, and the log writes them back.
extension LogLoop {
    /// Reports the damage that recovery found, so that peers are asked for the lost records.
    mutating func beginRepairs() {
        do { report(try log.beginRepairs()) } catch { notify(.maintenanceFailed(error)) }
    }

    /// Returns the next part of the closed segments that the scrub must check. Returns nil if the scrub has checked
    /// them all.
    mutating func beginScrub() -> ScrubTicket? {
        let ticket = log.beginScrub()
        if ticket == nil { endScrubPass() } else { scrubAt = .distantFuture }
        return ticket
    }

    /// Records the result of a check, and schedules the next one according to the scrub rate.
    mutating func completeScrub(_ result: Result<ScrubOutcome, StorageError>) {
        let now = clocks().monotonic
        do {
            let step = log.completeScrub(try result.get())
            if step.isEndOfPass { return endScrubPass() }
            let pause = Duration.nanoseconds(Int64(step.bytes) * 1_000_000_000 / Int64(max(1, settings.scrubRate)))
            scrubAt = now + max(.milliseconds(5), pause)
        } catch {
            scrubAt = now + settings.compactionInterval
            notify(.maintenanceFailed(error))
        }
        reportCounters()
    }

    private mutating func endScrubPass() {
        scrubAt = max(clocks().monotonic + Self.idleInterval, passStartedAt + settings.scrubInterval)
        passStartedAt = scrubAt
        reportCounters()
    }

    /// Examines the segments in which a read or the scrub found an error.
    mutating func examine() {
        do { report(try log.examineSuspects()) } catch { notify(.maintenanceFailed(error)) }
    }

    /// Writes recovered records back to the damaged segments. A segment is written once peers have answered all
    /// requests for it.
    mutating func writeRepairs() {
        guard !hasFailed else { return }
        do {
            while let repaired = try log.writeRepairs() { notify(.repaired(repaired)) }
        } catch {
            if let failure = log.failure { fail(failure) } else { notify(.maintenanceFailed(error)) }
        }
        reportCounters()
    }

    private func report(_ found: FoundDamage) {
        reportCounters()
        if !found.isEmpty { notify(.damaged(found)) }
    }

    private func reportCounters() { notify(.repairs(log.repairCounters, pending: log.pendingRepairs)) }
}
