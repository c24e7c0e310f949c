import Model

/// Compares the digest in a peer's heartbeats (pulses) with this node's digest.
///
/// Normally, the process that writes records pushes them to its peers. The digest covers the records for which that no
/// longer happens, for example because the process has ended. It is a hash of the last synced positions of those
/// records. If the digests differ, one of the two nodes may need to pull records.
package struct DigestComparison {
    /// When the peer's digest last matched this node's; nil if the peer's latest digest differs.
    package private(set) var lastEqual: MonotonicTime?
    /// The digest that both the peer and this node have, and the time since which their digests have matched.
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
