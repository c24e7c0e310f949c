import Broker
import DequeModule

/// The output batches that one event loop has not sent yet. Each subscriber list (see ``Hub``) has at most one.
///
/// All connections on a subscriber list get the same frames. So they share one batch instead of queueing the frames
/// separately. At the next flush, each connection gets the batch with one `send`.
///
/// A connection shares at most one batch at a time. Frames for that connection alone go into its private queue. The
/// connection gets its private queue before the batch, so a new private frame could overtake older frames in the batch.
/// To keep the order, the loop first copies the batch's frames into the private queue, and then adds the new frame. The
/// connection no longer shares the batch after that: it is *excluded*.
struct SharedBatches {
    /// The maximum number of batches that are kept for reuse. Further ones are freed.
    private static var spareLimit: Int { 64 }

    /// The open batches, by list index.
    private var batches: [SharedBatch?] = []
    /// The subscriber lists for which a batch was started since the last flush, oldest first.
    private var opened = Deque<ListID>()
    /// Empty batches for reuse.
    private var spare: [SharedBatch] = []
    /// Which batch each connection will receive at the next flush; nil for none. A batch is identified by the id of its
    /// subscriber list.
    private var awaited: [ListID?] = []

    /// The unsent batch of a subscriber list; nil if the list has none.
    subscript(list: ListID) -> SharedBatch? { Int(list.index) < batches.count ? batches[Int(list.index)] : nil }

    mutating func open(_ list: ListID) -> SharedBatch {
        while batches.count <= Int(list.index) { batches.append(nil) }
        let batch = spare.popLast() ?? SharedBatch()
        batches[Int(list.index)] = batch
        opened.append(list)
        return batch
    }

    /// Removes and returns the batch that is being collected for a list of subscribers.
    mutating func close(_ list: ListID) -> SharedBatch? {
        Int(list.index) < batches.count ? batches[Int(list.index)].take() : nil
    }

    /// Keeps a closed batch for reuse, unless other code still refers to it.
    mutating func recycle(_ batch: consuming SharedBatch) {
        guard spare.count < Self.spareLimit, isKnownUniquelyReferenced(&batch) else { return }
        batch.removeAll()
        spare.append(batch)
    }

    /// Dequeues the next subscriber list for which a batch was opened. Lists are returned in the order in which their
    /// batches were opened.
    mutating func nextOpened() -> ListID? { opened.popFirst() }

    /// The subscriber list whose batch will be sent to `connection` at the next flush, if any.
    subscript(awaitedBy connection: ConnectionID) -> ListID? {
        get { Int(connection.index) < awaited.count ? awaited[Int(connection.index)] : nil }
        set {
            while awaited.count <= Int(connection.index) { awaited.append(nil) }
            awaited[Int(connection.index)] = newValue
        }
    }

    /// If `connection` waits for the batch of `list`, ends the wait and returns true.
    mutating func endWait(of connection: ConnectionID, for list: ListID) -> Bool {
        let index = Int(connection.index)
        guard index < awaited.count, awaited[index]?.index == list.index else { return false }
        awaited[index] = nil
        return true
    }
}

/// The frames that were written for one subscriber list since the last flush. The batch has one buffer for each
/// encoding (``WireForm``).
final class SharedBatch {
    /// If a batch has more bytes than this, it is sent at once, without waiting for the next flush.
    static let byteLimit = 131_072

    private(set) var frameCount = 0
    private(set) var byteCount = 0
    /// The concatenated frames of the first encoding. Usually all subscribers on a list use the same encoding, so the
    /// array `others` need not be allocated.
    private var first: (form: WireForm.Index, bytes: WireBytes)?
    /// The concatenated frames of the remaining encodings, indexed by ``WireForm/Index``. An element is nil if no
    /// connection uses that encoding.
    private var others: [WireBytes?] = []
    /// The subscribers that do not get this batch. They get each frame through their own queues instead.
    private(set) var excluded: Set<ConnectionID> = []

    /// All frames of the batch in one encoding.
    func bytes(in form: WireForm.Index) -> WireBytes? {
        if let first, first.form == form { return first.bytes }
        return Int(form) < others.count ? others[Int(form)] : nil
    }

    /// Adds the frame of a message in one encoding.
    func append(_ frame: WireBytes, in form: WireForm.Index) {
        byteCount += frame.count
        guard let firstForm = first?.form else { return first = (form, frame) }
        if form == firstForm {
            first?.bytes.append(frame)
        } else {
            while others.count <= Int(form) { others.append(nil) }
            if others[Int(form)]?.append(frame) == nil { others[Int(form)] = frame }
        }
    }

    /// Adds one to the batch's message count. Call it once per message, after the message has been appended in every
    /// encoding.
    func countFrame() { frameCount += 1 }

    func exclude(_ connection: ConnectionID) { excluded.insert(connection) }

    func forget(_ connection: ConnectionID) { excluded.remove(connection) }

    fileprivate func removeAll() { (frameCount, byteCount, first, others, excluded) = (0, 0, nil, [], []) }
}
