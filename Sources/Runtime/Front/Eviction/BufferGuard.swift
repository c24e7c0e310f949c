import Model

/// Watches the node's memory while an event loop fills the buffers of its connections.
///
/// Some connections need their own copy of a message, for example because they use TLS. The loop makes all these copies
/// in one go, and could run out of memory before the ``MemoryGuard`` reacts. To prevent this, the loop checks the
/// memory use as it writes. In a ``MemoryEmergency``, the loop closes the connections that cannot send their output.
///
/// Input can fill the memory just as fast, if many clients send the start of a large message. So the loop also checks
/// the memory use as it reads. In an emergency, it closes the connections that add to a large unfinished message.
///
/// If the memory still grows, the emergency becomes *critical*. The loop then stops smaller allocations too, because
/// thousands of connections can make them at once. It closes the connections whose input piles up, and the broker
/// refuses new subscriptions.
///
/// Estimates can be far too low. So the loop also measures whenever it has really allocated much (``HeapMeter``), and
/// in a critical shortage it closes the connection for which it did so.
///
/// An emergency normally ends after a second, and the next one begins only after more growth. A long flood could use
/// these gaps to raise the memory step by step. So while the resident memory is above ``MemoryEmergency/ceiling``, an
/// emergency is critical and each measurement extends it, for up to ten seconds.
package struct BufferGuard {
    /// The loop measures the memory each time it has buffered this many bytes: 1 MiB.
    package static let measuringInterval = 1 << 20
    /// How long a ``MemoryEmergency`` lasts if memory use stays high. This is long enough for the ``MemoryGuard`` to
    /// act.
    package static let emergencyLength: Duration = .seconds(1)
    /// A memory emergency is extended while memory use stays too high, but only until the emergency is this old.
    /// Without this limit, the emergency would never end if the node's topics filled the memory.
    private static let extensionLimit: Duration = .seconds(10)
    /// Measuring the heap is slow, so a measurement is reused for this long, unless the resident memory changes.
    private static let heapInterval: Duration = .milliseconds(100)
    /// While the memory stays at the critical level, no step of work may take this many bytes, even between two
    /// emergencies. Smaller steps are allowed then, so that clients can still read from a node that is full of topics.
    private static let hugeStepBytes = 2 << 20
    /// See ``allowsSharedCopies``: 8 MiB.
    private static let sharedCopyLimit = 8 << 20

    private let heapInUse: () -> Int
    private var nextHeapMeasurement = MonotonicTime.zero
    /// The resident memory when the heap was last measured, in bytes.
    private var earlierResident = 0
    /// The heap is measured again if the resident memory has changed by more than this many bytes.
    private let residentTolerance: Int
    /// By how many bytes the resident memory exceeded the heap in use, when the heap was last measured.
    private var uncountedBytes = 0
    private var emergency: MemoryEmergency
    private var emergencyEnd = MonotonicTime.zero
    /// Until this time, the emergency is extended as long as resident memory stays above `emergency.ceiling`.
    private var extensionEnd = MonotonicTime.zero
    private var unmeasuredBytes = 0
    /// Whether the memory shortage was critical at the last measurement. This value is valid only during a
    /// ``MemoryEmergency``.
    package private(set) var isCritical = false
    /// The memory in use at the last measurement, in bytes.
    private(set) var lastUsed = 0
    /// The size of the large messages that the loop has encoded during this critical shortage, before compression.
    private var sharedCopyBytes = 0

    /// Whether output that connections share may wait for slow clients. A critical shortage allows only a few such
    /// copies, because every topic and format needs another one, and each may have just one receiver.
    var allowsSharedCopies: Bool { sharedCopyBytes <= Self.sharedCopyLimit }

    /// Whether the memory in use was above ``MemoryEmergency/ceiling`` at the last measurement. Unlike an emergency,
    /// this state has no time limit, so a patient client cannot wait for its end. Meanwhile, the guard repeats the
    /// measurement even if nothing grows.
    package var isExhausted: Bool { lastUsed > emergency.ceiling }

    /// - Parameters:
    ///   - limit: the memory limit of the process in bytes.
    ///   - heapInUse: returns the number of bytes allocated on the heap. If you omit it, the guard assumes that all of
    ///     the process's resident memory is in use.
    package init(limit: Int, heapInUse: @escaping () -> Int = { .max }) {
        emergency = MemoryEmergency(limit: limit)
        residentTolerance = limit / 64
        self.heapInUse = heapInUse
    }

    /// Returns whether the node is in a ``MemoryEmergency``. To save work, it measures memory use again only after the
    /// event loop has buffered enough bytes.
    ///
    /// - Parameter measure: returns the resident memory of the process in bytes.
    package mutating func isInEmergency(
        afterBuffering byteCount: Int, at now: @autoclosure () -> MonotonicTime, measure: () -> Int
    ) -> Bool {
        unmeasuredBytes += byteCount
        if unmeasuredBytes >= Self.measuringInterval || (isExhausted && now() >= nextHeapMeasurement) {
            unmeasuredBytes = 0
            let resident = measure()
            let used = usedBytes(resident: resident, at: now())
            lastUsed = used
            let isAboveCeiling = resident > emergency.ceiling
            let isNew = emergency.isReached(at: used)
            if isNew { extensionEnd = now() + Self.extensionLimit }
            if isNew || (isAboveCeiling && now() < extensionEnd) { emergencyEnd = now() + Self.emergencyLength }
            if used <= emergency.threshold { emergencyEnd = .zero }
            isCritical = used > emergency.criticalLevel || isAboveCeiling
            if !isCritical || now() >= emergencyEnd { sharedCopyBytes = 0 }
        }
        return emergencyEnd > .zero && now() < emergencyEnd
    }

    /// Counts a large message that the loop has encoded for any number of receivers.
    mutating func countSharedCopy(_ bytes: WireBytes) { if isCritical { sharedCopyBytes += bytes.uncompressedSize } }

    /// Returns whether a connection may keep the `byteCount` bytes that one large step of its work took. The answer is
    /// based on the last measurement.
    package func canSpare(_ byteCount: Int, at now: MonotonicTime) -> Bool {
        if isExhausted || (isCritical && now < emergencyEnd) { return false }
        return byteCount < Self.hugeStepBytes || lastUsed <= emergency.criticalLevel
    }

    /// Returns whether `byteCount` is a large amount that would raise the memory above the critical level. Pass it to
    /// ``isInEmergency(afterBuffering:at:measure:)`` first, which always measures for such an amount.
    package func wouldBecomeCritical(adding byteCount: Int) -> Bool {
        byteCount >= Self.hugeStepBytes && byteCount > emergency.criticalLevel - lastUsed
    }

    /// Estimates the memory in use. Free memory that the allocator has not returned to the system does not count.
    /// ``MemoryGuard`` measures in the same way.
    private mutating func usedBytes(resident: Int, at now: MonotonicTime) -> Int {
        guard resident > emergency.threshold else {
            // The allocator may have returned its free memory to the system, which would make `uncountedBytes` too
            // high. Measure the heap again the next time that memory use exceeds the threshold.
            nextHeapMeasurement = .zero
            return resident
        }
        // Measure the heap ahead of schedule if the resident memory has changed a lot. `uncountedBytes` estimates the
        // allocator's free memory. If the process has grown, that memory is probably used up, and the estimate is too
        // high.
        if now >= nextHeapMeasurement || abs(resident - earlierResident) > residentTolerance {
            earlierResident = resident
            nextHeapMeasurement = now + Self.heapInterval
            uncountedBytes = resident - min(resident, heapInUse())
        }
        return max(0, resident - uncountedBytes)
    }
}
