import Model
import Synchronization

/// A cache of recent frames, shared by all loops, so that each message is encoded only once per node.
///
/// The key of a frame is the message's local sequence number plus the encoding (``WireForm``). The cache has a fixed
/// number of cells, and newer messages replace older ones. If a frame was already evicted, the loop encodes the message
/// again.
package final class FrameExchange: Sendable {
    /// The number of frames that the cache can hold.
    static let cellCount = 128
    /// The maximum size of a cached frame in bytes, measured before compression. With this limit, the whole cache takes
    /// at most 8 MiB. Larger frames are not cached, so each loop encodes them itself.
    static let frameLimit = 65_536

    private let cells: [Cell]
    private let isShared: Bool

    private final class Cell: Sendable {
        let held = Mutex<(sequence: UInt64, form: WireForm, bytes: WireBytes)?>(nil)
    }

    /// - Parameter loops: number of loops in the node. The cache is disabled if there is only one.
    package init(loops: Int) {
        isShared = loops > 1
        cells = isShared ? (0..<Self.cellCount).map { _ in Cell() } : []
    }

    /// Chooses the cache cell for a frame. To avoid collisions, consecutive messages get adjacent cells, and different
    /// encodings of one message get cells that are far apart.
    private static func cell(of sequence: UInt64, _ form: WireForm) -> Int {
        Int((sequence &+ UInt64(form.number) &* 43) % UInt64(cellCount))
    }

    /// Returns a message in the given encoding. Calls `encode` only if the result is not cached.
    ///
    /// If another loop is encoding the same message, this call waits for the result.
    func bytes(of sequence: UInt64, in form: WireForm, encode: () -> WireBytes) -> WireBytes {
        guard isShared else { return encode() }
        return cells[Self.cell(of: sequence, form)].held.withLock { held in
            if let held, held.sequence == sequence, held.form == form { return held.bytes }
            let bytes = encode()
            if bytes.uncompressedSize <= Self.frameLimit { held = (sequence, form, bytes) }
            return bytes
        }
    }
}
