import Journal
import Model

// Repair of damaged segments. Normal reads, the scrub (a background check) and recovery at startup can all find damage.
// The node then asks its peers for the lost records and writes them back to the log.
extension LogLoop {
    /// Reports the damage that was found when the log was opened, so that the node asks its peers for the lost records.
    mutating func enableRepairs() {
        do { report(try log.enableRepairs()) } catch { observer.notify(.maintenanceFailed(error)) }
    }

    /// Returns the next piece of work for the scrub, the background check that reads closed segments to find disk
    /// damage. Returns nil once the scrub has checked all closed segments.
    mutating func nextScrubTicket() -> ScrubTicket? {
        let ticket = log.nextScrubTicket()
        if ticket == nil { endScrubPass() } else { scrubAt = .distantFuture }
        return ticket
    }

    /// Handles the result of checking one part of the log for damage. Schedules the next check late enough to stay
    /// within `scrubRate`.
    mutating func completeScrub(_ result: Result<ScrubOutcome, StorageError>) {
        let now = clocks().monotonic
        do {
            let step = log.completeScrub(try result.get())
            if step.isEndOfPass { return endScrubPass() }
            let pause = Duration.nanoseconds(Int64(step.bytes) * 1_000_000_000 / Int64(max(1, settings.scrubRate)))
            scrubAt = now + max(.milliseconds(5), pause)
        } catch {
            scrubAt = now + settings.compactionInterval
            observer.notify(.maintenanceFailed(error))
        }
        reportCounters()
    }

    private mutating func endScrubPass() {
        scrubAt = max(clocks().monotonic + Self.idleInterval, passStartedAt + settings.scrubInterval)
        passStartedAt = scrubAt
        reportCounters()
    }

    /// Examines the segments in which a read has failed, and reports any damage. This covers both normal reads and the
    /// reads of the background check (scrub).
    mutating func examine() {
        do { report(try log.examineSuspects()) } catch { observer.notify(.maintenanceFailed(error)) }
    }

    /// Writes recovered records back to the damaged segments. A segment is rewritten once the peers have answered all
    /// requests for its lost records.
    mutating func writeRepairs() {
        guard !hasFailed else { return }
        do {
            while let repaired = try log.writeRepairs() { observer.notify(.repaired(repaired)) }
        } catch {
            if let failure = log.failure { fail(failure) } else { observer.notify(.maintenanceFailed(error)) }
        }
        reportCounters()
    }

    private func report(_ found: FoundDamage) {
        reportCounters()
        if !found.isEmpty { observer.notify(.damaged(found)) }
    }

    private func reportCounters() { observer.notify(.repairs(log.repairCounters, pending: log.pendingRepairs)) }
}
