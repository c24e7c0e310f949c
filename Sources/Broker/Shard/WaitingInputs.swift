import DequeModule
import Model

/// The inputs of a shard that wait until it has delivered earlier records. They run in the order of their arrival.
///
/// An input can be newer than the shard's state. For example, a page from the log can hold a message that was published
/// after its topic became private. The shard must apply that change first, and so deliver all records before it. That
/// can take many steps (``DeliveryBacklog``). So the event loop notes which record the input needs, and keeps the input
/// here until that record is delivered. Records that arrive later do not make the input wait longer.
package struct WaitingInputs {
    /// With this many waiting inputs, the loop must deliver all records without a break. This limits the memory.
    private static let limit = 65_536

    private var inputs = Deque<(sequence: UInt64, run: () -> Void)>()

    package init() {}

    package var isEmpty: Bool { inputs.isEmpty }

    package var isFull: Bool { inputs.count >= Self.limit }

    /// Adds an input that needs all records up to the local sequence number `sequence`.
    package mutating func append(needing sequence: UInt64, _ run: @escaping () -> Void) {
        inputs.append((sequence, run))
    }

    /// Removes and returns the oldest input; nil if it needs records after `sequence`.
    package mutating func removeNext(deliveredThrough sequence: UInt64) -> (() -> Void)? {
        guard let first = inputs.first, first.sequence <= sequence else { return nil }
        inputs.removeFirst()
        if inputs.isEmpty { inputs = [] }
        return first.run
    }
}

extension PeerMessage {
    /// The local sequence number of the last record that a shard must deliver before it handles this message. Call it
    /// when the message arrives.
    package func lastRecordNeeded(from ledger: any Ledger) -> UInt64 {
        switch self {
        case .directory(.save), .consumer(.inquiry), .consumer(.answer), .numbering(.locate): ledger.lastSequence
        default: ledger.lastTopicChange
        }
    }
}

extension Result<TopicPage, Refusal> {
    /// The local sequence number of the last record that a shard must deliver before it handles this result of a read.
    /// Call it when the result arrives.
    package func lastRecordNeeded(from ledger: any Ledger) -> UInt64 {
        guard case .success(let page) = self else { return ledger.lastTopicChange }
        return max(ledger.lastTopicChange, min(page.reached, ledger.lastSequence))
    }
}
