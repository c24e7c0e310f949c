import DequeModule
import Model

/// A queue of inputs that a shard cannot process yet, because it must first deliver earlier log records.
///
/// For example, a topic becomes private, and then a message is published to it. A log read may return that message
/// before the shard has seen the change. The shard would then treat the message as public.
///
/// To prevent this, each input carries the number of the last record that it depends on. The input waits here until the
/// shard has delivered that record, which can take many steps (``DeliveryBacklog``).
///
/// Inputs run in arrival order. Records that arrive after an input do not make it wait longer.
///
/// Those later records must not overtake the input either. Otherwise a new queue group would miss its first messages.
/// So the loop passes ``nextSequence`` to ``Shard/holdRecords(after:)``.
package struct WaitingInputs {
    /// The queue is full at this number of inputs. Inputs with `hasOwnLimit` do not count, because their number is
    /// limited elsewhere.
    private static let limit = 65_536
    /// The queue also counts as full when its inputs add up to this many bytes.
    private let byteLimit: Int

    private var inputs = Deque<(sequence: UInt64, bytes: Int, hasOwnLimit: Bool, run: () -> Void)>()
    /// The number of inputs that count towards `limit`.
    private var count = 0
    private var bytes = 0

    package init(byteLimit: Int = 64 << 20) { self.byteLimit = byteLimit }

    package var isEmpty: Bool { inputs.isEmpty }

    /// The oldest input can run once all records up to this local sequence number are delivered. Nil if the queue is
    /// empty.
    package var nextSequence: UInt64? { inputs.first?.sequence }

    /// Whether the queue has reached its limit. If so, the event loop postpones its clients' requests, because they
    /// could add more inputs.
    ///
    /// The limit is soft: a full queue still accepts inputs. Do not force the oldest input to run just to make room.
    /// The loop would first have to deliver all records that the input depends on, which can take minutes.
    package var isFull: Bool { count >= Self.limit || bytes >= byteLimit }

    /// Queues the closure `run`. It waits until the shard has delivered all records up to the local sequence number
    /// `sequence`.
    ///
    /// - Parameter hasOwnLimit: true if the caller limits how many inputs of this kind can wait.
    package mutating func append(
        needing sequence: UInt64, bytes: Int = 0, hasOwnLimit: Bool = false, _ run: @escaping () -> Void
    ) {
        inputs.append((sequence, bytes, hasOwnLimit, run))
        if !hasOwnLimit { count += 1 }
        self.bytes += bytes
    }

    /// Removes and returns the oldest waiting input. Returns nil if there is none, or if that input must wait until
    /// more records are delivered. `sequence` is the local sequence number of the last delivered record.
    package mutating func removeNext(deliveredThrough sequence: UInt64) -> (() -> Void)? {
        guard let first = inputs.first, first.sequence <= sequence else { return nil }
        inputs.removeFirst()
        if !first.hasOwnLimit { count -= 1 }
        bytes -= first.bytes
        if inputs.isEmpty { inputs = [] }
        return first.run
    }
}

extension PeerMessage {
    /// Whether a shard may handle this message at once, ahead of the ``WaitingInputs``. True for these kinds:
    ///
    /// - An acknowledgement of a delivery. It does not depend on any record, and a delay could make the delivery time
    ///   out and be repeated.
    /// - A ``UserInstruction``, because it may revoke a right. If the instruction causes a request, that request is
    ///   checked like a client's request.
    /// - The messages of a ``Barrier``. They depend only on the ledger.
    package var skipsWaitingInputs: Bool {
        switch self {
        case .deliveryAcknowledged, .instruction, .positionProbe, .positionReport: true
        default: false
        }
    }

    /// Before a shard handles this message, it must deliver all records up to a certain local sequence number. Returns
    /// that number. Call this method when the message arrives.
    package func lastRecordNeeded(from ledger: any Ledger) -> UInt64 {
        switch self {
        case .directory(.save), .consumer(.inquiry), .consumer(.answer), .numbering(.locate): ledger.lastSequence
        default: ledger.lastTopicChange
        }
    }
}

extension QueryChunk {
    /// The approximate memory use of this chunk's rows, in bytes.
    package var waitingBytes: Int { rows.reduce(0) { $0 + $1.memorySize } }
}

extension Result<TopicPage, Refusal> {
    /// The approximate memory that this result holds while it waits, in bytes.
    package var waitingBytes: Int {
        let overhead = 512
        guard case .success(let page) = self else { return overhead }
        return page.messages.reduce(overhead) { $0 + overhead + $1.record.payloadCount }
    }

    /// Returns the local sequence number that this read result must wait for. The shard delivers all records up to that
    /// number first, and then handles the result. Call this method when the result arrives.
    func lastRecordNeeded(for purpose: ReadPurpose?, from ledger: any Ledger) -> UInt64 {
        guard case .success(let page) = self else { return ledger.lastTopicChange }
        switch purpose {
        // For a cancelled read (nil) or a one-time lookup, the loop only needs to apply pending topic changes first.
        // For other reads, it must also deliver pending messages, because the reader may switch to live delivery next.
        case nil, .history, .row: return ledger.lastTopicChange
        default: return max(ledger.lastTopicChange, min(page.reached, ledger.lastSequence))
        }
    }
}
