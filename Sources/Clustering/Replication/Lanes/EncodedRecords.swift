import Model

/// The encoded form of the records that were last sent from the ``RecordTail``. Peers that are up to date get the same
/// records one after another, so only the first of them needs to encode each record.
package struct EncodedRecords {
    /// The maximum size of the encoded records, in bytes. It holds several full frames.
    package static let byteLimit = 256 * 1_024

    /// Consecutive records, each encoded as a ``LaneItem``.
    private var bytes: [UInt8] = []
    /// Where each record is in `bytes`.
    private var ranges: [Range<Int>] = []
    /// The index in the tail of the first record.
    private var first = 0
    /// The version of the wire format in which the records are encoded.
    private var version: UInt8 = 0

    package init() {}

    package var byteCount: Int { bytes.count }

    /// Appends a record of the tail to a frame. All calls must pass the same tail, and frames with the same size limit.
    package mutating func append(recordAt index: Int, of tail: RecordTail, to body: inout FrameBody) {
        let end = first + ranges.count
        if body.version == version, index >= first, index < end {
            return body.append(encoded: bytes[ranges[index - first]])
        }
        let start = body.bytes.count
        body.append(.record(tail[index].record))
        let size = body.bytes.count - start
        // A refused record is not kept, because the refusal must be reported for each peer.
        guard size <= Self.byteLimit, body.refused.isEmpty else { return }
        if body.version != version || index != end || bytes.count + size > Self.byteLimit {
            bytes.removeAll(keepingCapacity: true)
            ranges.removeAll(keepingCapacity: true)
            (first, version) = (index, body.version)
        }
        ranges.append(bytes.count..<bytes.count + size)
        bytes += body.bytes[start...]
    }
}
