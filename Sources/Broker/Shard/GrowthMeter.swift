/// Measures how much the heap really grows during a *step*: one piece of work, such as a request or a timer.
///
/// Steps can be nested. The growth of an inner step does not count for the outer one. A meter must not call the shard.
package protocol GrowthMeter: AnyObject {
    /// Begins a step. Pass the result to the method that ends it.
    func beginStep() -> Int

    /// Ends a step that served one connection. Returns false if the node cannot spare the memory that the step took.
    /// The caller must then close the connection.
    func endStep(_ mark: Int) -> Bool

    /// Ends a step for which no single connection is responsible, such as delivering a message to all subscribers.
    func endSharedStep(_ mark: Int)

    /// Returns whether the next receiver of a fan-out may take more memory. If not, the caller must serve the receiver
    /// later, or close its connection.
    ///
    /// One input can make thousands of receivers grow, each by too little for ``endStep(_:)``. This limits the sum.
    func allowsGrowth() -> Bool
}

extension ShardContext {
    /// See ``GrowthMeter/allowsGrowth()``.
    func allowsGrowth() -> Bool { growthMeter?.allowsGrowth() ?? true }

    /// See ``GrowthMeter/beginStep()``.
    func beginStep() -> Int { growthMeter?.beginStep() ?? 0 }

    /// Ends a step. If the node cannot spare the memory that the step took, evicts the connection and returns false.
    ///
    /// - Parameter connection: nil if no single connection is responsible for the step.
    @discardableResult func endStep(_ mark: Int, of connection: ConnectionID?, _ turn: inout Turn) -> Bool {
        guard let growthMeter else { return true }
        guard let connection else {
            growthMeter.endSharedStep(mark)
            return true
        }
        if growthMeter.endStep(mark) { return true }
        evict(connection, &turn)
        return false
    }

    /// Closes a connection at once. Its sessions end later. Until then, they start no jobs and no reads, and they can
    /// only publish, acknowledge deliveries and close their consumers.
    func evict(_ connection: ConnectionID, because cause: EvictionCause = .memory, _ turn: inout Turn) {
        if let sessionIndex = sessions.index(of: connection) {
            let root = sessions.root(of: sessionIndex)
            sessions[root].isEvicted = true
        }
        turn.emit(.evict(connection, cause))
    }

    /// Whether the session's connection has been evicted.
    func isEvicted(_ sessionIndex: SessionIndex) -> Bool { sessions[sessions.root(of: sessionIndex)].isEvicted }
}
