import Model

/// Watches the node's memory while an event loop writes to its clients.
///
/// Some connections need their own copy of a message, for example because they use TLS. The loop makes all these copies
/// in one go. They could fill the memory before the ``MemoryGuard`` can act. So the loop measures the memory itself. In
/// a ``MemoryEmergency``, the loop closes the connections that cannot send their output.
package struct OutputGuard {
    /// The loop measures the memory each time it has written this many bytes to its clients: 1 MiB.
    package static let measuringInterval = 1 << 20
    /// How long an emergency lasts if memory use stays high. This is long enough for the ``MemoryGuard`` to act.
    package static let emergencyLength: Duration = .seconds(1)

    private var emergency: MemoryEmergency
    private var emergencyEnd = MonotonicTime.zero
    private var unmeasuredBytes = 0

    /// - Parameter limit: the memory limit of the process in bytes.
    package init(limit: Int) { emergency = MemoryEmergency(limit: limit) }

    /// Counts written bytes, and returns whether there is an emergency.
    ///
    /// - Parameter measure: returns the memory of the process in bytes.
    package mutating func isInEmergency(
        afterWriting byteCount: Int, at now: @autoclosure () -> MonotonicTime, measure: () -> Int
    ) -> Bool {
        unmeasuredBytes += byteCount
        if unmeasuredBytes >= Self.measuringInterval {
            unmeasuredBytes = 0
            let used = measure()
            if emergency.isReached(at: used) { emergencyEnd = now() + Self.emergencyLength }
            if used <= emergency.threshold { emergencyEnd = .zero }
        }
        return emergencyEnd > .zero && now() < emergencyEnd
    }
}
