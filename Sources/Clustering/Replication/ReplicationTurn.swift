import Model

/// The context of one call into ``Replication``: the current time, the node's sequencer, and the resulting effects.
package struct ReplicationTurn {
    package let now: MonotonicTime
    package let ledger: any ReplicaLedger
    /// The actions that the caller must perform, in order.
    package var effects: [ReplicationEffect] = []

    package init(at now: MonotonicTime, ledger: any ReplicaLedger) {
        self.now = now
        self.ledger = ledger
    }
}
