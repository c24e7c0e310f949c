import Model

/// Detects that this node and a peer hold different records, by comparing hashes (digests) sent in heartbeats.
///
/// Normally, each process pushes its own records to its peers. If a process crashes, node A may have received more of
/// its records than node B. To detect this, each node hashes how many records it has synced from every process that no
/// longer pushes to it. If the hashes of A and B differ, one of them may need to pull records from the other.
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
