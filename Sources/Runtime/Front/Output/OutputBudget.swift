/// Limits the work that an event loop does between two flushes for the receivers of large messages, and for those whose
/// notices it encodes separately.
///
/// A message may have to be rendered, encrypted or copied once for each receiver. When the budget is used up, the
/// remaining receivers get the message through their ``Backlog``, which the loop writes with breaks.
///
/// All sizes are before compression, because compressed sizes must stay secret (see ``WireBytes``).
struct OutputBudget {
    /// 32 MiB. Rendering this much takes about 60 ms.
    private static var bytesPerTick: Int { 32 << 20 }
    /// How much of one large batch the ``DirectSender`` may copy to sockets: 256 MiB. Copying is cheaper than
    /// rendering.
    private static var bytesPerBroadcast: Int { 256 << 20 }
    /// Smaller messages do not count, because their size adds little to the fixed cost of a receiver.
    private static var largeBytes: Int { 4_096 }
    /// The CPU time after which separately encoded notices must wait: 50 ms. Their cost depends on their content and
    /// on what the client has selected, so their size says little about it.
    private static var nanosecondsPerTick: Int64 { 50_000_000 }
    private static var noticesPerClockReading: Int { 64 }

    // Reading and writing count separately, so that a rendered message does not use the budget twice.
    private var readBytes = 0
    private var writtenBytes = 0
    private var notices = 0
    /// In the thread's CPU time. The first reading of the clock sets it.
    private var deadline = Int64.max
    private var isLate = false

    var isUsedUp: Bool { isLate || max(readBytes, writtenBytes) > Self.bytesPerTick }

    /// Whether frames are large on average, or are more than a batch of small frames can be.
    static func isLarge(_ byteCount: Int, frames: Int) -> Bool {
        byteCount >= largeBytes && byteCount >= min(frames * largeBytes, 2 * SharedBatch.byteLimit)
    }

    /// Whether a batch may go directly to the sockets of all its receivers in one step.
    static func allowsBroadcast(of byteCount: Int, frames: Int, to receivers: Int) -> Bool {
        !isLarge(byteCount, frames: frames) || byteCount * receivers <= bytesPerBroadcast
    }

    /// Counts bytes that the loop reads to render a message for one receiver.
    mutating func countRead(_ byteCount: Int) {
        if Self.isLarge(byteCount, frames: 1) { readBytes += byteCount }
    }

    /// Counts a separately encoded notice. The caller must schedule a flush, which ends the measurement.
    mutating func countNotice() {
        notices += 1
        guard notices.isMultiple(of: Self.noticesPerClockReading), !isLate else { return }
        let now = nanoseconds(of: .thread)
        deadline = min(deadline, now + Self.nanosecondsPerTick)
        isLate = now > deadline
    }

    /// Counts bytes that the loop writes for one receiver.
    mutating func countWritten(_ byteCount: Int, frames: Int) {
        if Self.isLarge(byteCount, frames: frames) { writtenBytes += byteCount }
    }
}
