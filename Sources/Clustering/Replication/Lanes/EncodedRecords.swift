import Model

/// A cache of the encoded records that were last sent from the ``RecordTail``. This node sends the same records to
/// every peer that is up to date. With the cache, it encodes each record once instead of once per peer.
package struct EncodedRecords {
    /// The maximum total size of the encoded records, in bytes. This is enough for several full frames.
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

    /// Appends the record `tail[index]` to a frame, and reuses its encoded form if that is cached. Every call must pass
    /// the same `tail`, and every `body` must have the same size limit.
    package mutating func append(recordAt index: Int, of tail: RecordTail, to body: inout FrameBody) {
        let end = first + ranges.count
        if body.version == version, index >= first, index < end {
            return body.append(encoded: bytes[ranges[index - first]])
        }
        let start = body.bytes.count
        body.append(.record(tail[index].record))
        let size = body.bytes.count - start
        // Do not cache a record that `body` refused as too large. The refusal must be reported for each peer, and a
        // cache hit would skip that report.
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
