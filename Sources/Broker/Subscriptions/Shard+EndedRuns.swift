import Model

// Each run (epoch) of a node is a separate partition, so cursors grow with every restart. To keep them short, one
// summary entry can replace the entries of a node's ended runs. This is safe only when those runs are fully replicated,
// so that no more of their messages can arrive.
extension Shard {
    /// Returns a cursor in the form in which it is sent to the client. If the client has read all messages from a
    /// node's ended runs, the cursor gets a summary entry that covers those runs.
    ///
    /// The covered entries are removed only if the client understands summaries. A client shows this by resuming with a
    /// cursor that has a summary and none of the covered entries. Other clients still need those entries, because they
    /// compare cursors entry by entry.
    func summary(of startCursor: Cursor, _ topic: TopicIndex, for task: SubscribeTask) -> Cursor {
        var startCursor = startCursor
        let state = topics[topic]
        // Memory topics get no summary, because different nodes may have received different messages.
        if state.definition.durability == .disk, topics.deliveredThrough >= peers.ended.through {
            complete(&startCursor, state)
        }
        guard case .cursor(let since) = task.start(of: state.name), !since.completePartitions.isEmpty,
            !since.isRedundant
        else { return startCursor }
        return startCursor.reduced
    }

    private func complete(_ startCursor: inout Cursor, _ state: TopicState) {
        var isWhole: [NodeID: Bool] = [:]
        for (partition, offset) in state.heads.offsets where partition.generation == state.definition.generation {
            let node = partition.origin.node
            guard let last = peers.ended.complete[node], partition.origin.epoch <= last else { continue }
            isWhole[node] = isWhole[node] ?? true && startCursor[partition] >= offset
        }
        for (node, isWhole) in isWhole where isWhole {
            let last = Origin(node: node, epoch: peers.ended.complete[node]!)
            startCursor.complete(through: Partition(origin: last, generation: state.definition.generation))
        }
    }

    /// Whether this loop has delivered all messages of the runs that a cursor marks as completely read.
    ///
    /// If this node is new or was offline, such messages may still arrive. They must be filtered out, because the
    /// client has already seen them.
    func holdsCompleteRuns(of cursor: Cursor) -> Bool {
        cursor.completePartitions.allSatisfy { partition in
            guard let last = peers.ended.level[partition.origin.node] else { return false }
            return partition.origin.epoch <= last && topics.deliveredThrough >= peers.ended.through
        }
    }
}
