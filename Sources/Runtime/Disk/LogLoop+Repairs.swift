import Journal
import Model

// Repair of damaged segments. Damage is found by normal reads, by the scrub (a background check) and by recovery at
// startup. The lost records are requested from peers, and the log writes them back.
extension LogLoop {
    /// Reports the damage that recovery found, so that peers are asked for the lost records.
    mutating func beginRepairs() {
        do { report(try log.beginRepairs()) } catch { notify(.maintenanceFailed(error)) }
    }

    /// Returns the next part of the closed segments to check for disk damage. Returns nil when all of them have been
    /// checked.
    mutating func beginScrub() -> ScrubTicket? {
        let ticket = log.beginScrub()
        if ticket == nil { endScrubPass() } else { scrubAt = .distantFuture }
        return ticket
    }

    /// Records the result of checking one part of the log for damage. Schedules the next check so that `scrubRate` is
    /// not exceeded.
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

    /// Examines the segments that may be damaged: a read or the background check (scrub) has found an error in them.
    mutating func examine() {
        do { report(try log.examineSuspects()) } catch { notify(.maintenanceFailed(error)) }
    }

    /// Writes recovered records back to the damaged segments. A segment is rewritten once the peers have answered all
    /// requests for its lost records.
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
