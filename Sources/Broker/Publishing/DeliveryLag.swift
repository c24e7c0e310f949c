/// Decides when an event loop is so far behind that the subscribers of costly messages must read them from the log.
///
/// A loop delivers all records in one order, so a burst of costly messages delays every client of the loop. Catching up
/// from the log does not, because the sessions take turns.
///
/// Work is counted in *steps*. One step checks a message against one subscription, or sends it to one subscriber that
/// is served individually. The clock plays no part, so a busy machine changes nothing.
///
/// To measure the lag, this type marks the newest record, and counts the steps that the loop needs to reach it.
struct DeliveryLag {
    private let limits: ShardSettings.LagSettings
    /// The local sequence number of the marked record.
    private var mark: UInt64 = 0
    private var stepsSinceMark = 0
    /// Costly messages are postponed if their local sequence number is below this one.
    private var postponesBefore: UInt64 = 0

    init(limits: ShardSettings.LagSettings) { self.limits = limits }

    /// Whether the subscribers of a message must switch to the log.
    ///
    /// - Parameter steps: the cost of delivering the message.
    func postpones(_ sequence: UInt64, costing steps: Int) -> Bool {
        sequence < postponesBefore && steps >= limits.costlySteps
    }

    /// Call this after delivering a message, if more records are waiting.
    mutating func count(steps: Int, of sequence: UInt64, _ ledger: any Ledger) {
        guard steps >= limits.costlySteps, sequence >= postponesBefore else { return }
        if sequence >= mark { (mark, stepsSinceMark) = (ledger.lastSequence, 0) }
        stepsSinceMark += steps
        if stepsSinceMark >= limits.steps || (stepsSinceMark >= limits.urgentSteps && ledger.isMailboxFilling) {
            postponesBefore = ledger.lastSequence
        }
    }
}
