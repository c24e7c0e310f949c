import Broker
import NIOCore

/// The batches that one loop has not sent yet, at most one for each list of the ``Hub``.
///
/// All connections on a subscriber list get the same frames. So they share one batch instead of queueing the frames
/// separately. At the next flush, each connection gets the batch with one `send`.
///
/// A connection waits for at most one batch, which is sent after everything in the connection's own queue. If anything
/// else is written to the connection, that output must come after the batch. So the connection is first *excluded* from
/// the batch, and the batch's frames are copied to the connection's queue.
struct SharedBatches {
    /// The open batches, by list index.
    private var batches: [SharedBatch?] = []
    /// The subscriber lists that got a new batch since the last flush, in order.
    private var opened: [ListID] = []
    /// For each connection (by index), the subscriber list whose batch will be sent to that connection at the next
    /// flush.
    private var awaited: [ListID?] = []

    /// The open batch of a list; nil if it has none.
    subscript(list: ListID) -> SharedBatch? { Int(list.index) < batches.count ? batches[Int(list.index)] : nil }

    mutating func open(_ list: ListID) -> SharedBatch {
        while batches.count <= Int(list.index) { batches.append(nil) }
        let batch = SharedBatch()
        batches[Int(list.index)] = batch
        opened.append(list)
        return batch
    }

    /// Removes and returns the open batch of a list.
    mutating func close(_ list: ListID) -> SharedBatch? {
        Int(list.index) < batches.count ? batches[Int(list.index)].take() : nil
    }

    /// Returns the lists whose batches were opened since the last call.
    mutating func removeOpened() -> [ListID] {
        defer { opened = [] }
        return opened
    }

    /// The list whose batch a connection waits for; nil if there is none.
    subscript(awaitedBy connection: ConnectionID) -> ListID? {
        get { Int(connection.index) < awaited.count ? awaited[Int(connection.index)] : nil }
        set {
            while awaited.count <= Int(connection.index) { awaited.append(nil) }
            awaited[Int(connection.index)] = newValue
        }
    }
}

/// The frames for one subscriber list since the last flush. Frames with the same encoding (``WireForm``) are
/// concatenated.
final class SharedBatch {
    /// If a batch has more bytes than this, it is sent at once, without waiting for the next flush.
    static let byteLimit = 131_072

    private(set) var frameCount = 0
    private(set) var byteCount = 0
    /// The concatenated frames for each encoding; nil if no connection uses that encoding.
    private var bytes: [ByteBuffer?] = []
    /// The subscribers that do not get this batch. They get each frame through their own queues instead.
    private(set) var excluded: Set<ConnectionID> = []

    /// All frames of the batch in one encoding.
    func bytes(in form: WireForm.Index) -> ByteBuffer? {
        Int(form) < bytes.count ? bytes[Int(form)] : nil
    }

    /// Adds the frame of a message in one encoding.
    func append(_ frame: ByteBuffer, in form: WireForm.Index) {
        while bytes.count <= Int(form) { bytes.append(nil) }
        byteCount += frame.readableBytes
        if bytes[Int(form)]?.writeImmutableBuffer(frame) == nil { bytes[Int(form)] = frame }
    }

    /// Counts a message. Call it once, after appending the message's frame in every encoding.
    func countFrame() { frameCount += 1 }

    func exclude(_ connection: ConnectionID) { excluded.insert(connection) }

    func forget(_ connection: ConnectionID) { excluded.remove(connection) }
}
