import Model

/// Compares the digest in a peer's heartbeats (pulses) with this node's digest.
///
/// Normally, each process pushes its own records to its peers. If a process stops pushing, for example because it has
/// ended, some nodes may have more of its records than others. The digest detects this. A node computes it by hashing
/// its synced positions in the records of all processes that no longer push to it. If two digests differ, one node may
/// need to pull records from the other.
package struct DigestComparison {
    /// When the peer's digest last matched this node's; nil if the peer's latest digest differs.
    package private(set) var lastEqual: MonotonicTime?
    /// The digest on which the peer and this node agree, and since when they have agreed.
    package private(set) var agreement: (digest: UInt64, since: MonotonicTime)?

    package init() {}

    /// Returns whether the digest in a peer's heartbeat matches this node's digest, and records the result.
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
