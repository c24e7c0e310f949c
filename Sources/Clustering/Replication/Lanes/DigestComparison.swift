import Model

/// Detects that this node and a peer hold different records. The two nodes compare hashes (digests) that they send in
/// their heartbeats.
///
/// Normally, a node pushes its own records to all its peers. But it may crash after sending a record to node A and
/// before sending it to node B. To detect this, A and B look at every process that has exited or is unreachable. They
/// count that process's records on their own disks, and hash the counts. If the two hashes differ, one node may need to
/// pull records from the other.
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
