/// The moment at which a request reached its event loop. A request waits only for what happened before that moment, so
/// that a steady flow of new records cannot delay it forever.
package struct Arrival: Sendable {
    /// The local sequence number of the node's newest record.
    let sequence: UInt64
    /// Orders the moments of one event loop. See ``Turn/nextNumber()``.
    let number: UInt64

    /// Whether this moment is later than `other`, and later than the record with the local sequence number `record`.
    func follows(_ other: Arrival, andRecord record: UInt64) -> Bool { number > other.number && sequence >= record }
}
