import Journal
import Model

// Repair of damaged segments. Reads, the scrub and recovery find the damage. The lost records are requested from peers,
// and the log writes them back.
extension LogLoop {
    /// Reports the damage that recovery found, so that peers are asked for the lost records.
    mutating func beginRepairs() {
        do { report(try log.beginRepairs()) } catch { notify(.maintenanceFailed(error)) }
    }

    /// Checks the next part of the closed segments, and schedules the following check according to the scrub rate.
    mutating func scrub() {
        let now = clocks().monotonic
        do {
            let step = try log.scrub()
            let pause = Duration.nanoseconds(Int64(step.bytes) * 1_000_000_000 / Int64(max(1, settings.scrubRate)))
            scrubAt = now + max(.milliseconds(5), pause)
            if step.isEndOfPass {
                scrubAt = max(now + Self.idleInterval, passStartedAt + settings.scrubInterval)
                passStartedAt = scrubAt
            }
        } catch {
            scrubAt = now + settings.compactionInterval
            notify(.maintenanceFailed(error))
        }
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
