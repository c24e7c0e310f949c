import Model

/// Compares the digest in a peer's pulses (heartbeats) with this node's digest.
///
/// The digest is a hash of the last synced positions in journals whose origin has stopped pushing, such as those of
/// ended runs. If the digests differ, one of the nodes may need to pull records.
package struct DigestComparison {
    /// When the peer's digest last matched this node's; nil if the peer's latest digest differs.
    package private(set) var lastEqual: MonotonicTime?
    /// The digest on which the peer agrees with this node, and since when.
    package private(set) var agreement: (digest: UInt64, since: MonotonicTime)?

    package init() {}

    /// Returns whether the digest in a pulse matches this node's digest, and records the result.
    package mutating func compare(_ digest: UInt64, with own: UInt64, at now: MonotonicTime) -> Bool {
        guard digest == own else {
            self = DigestComparison()
            return false
        }
        lastEqual = now
        if agreement?.digest != digest { agreement = (digest, now) }
        return true
    }
}
