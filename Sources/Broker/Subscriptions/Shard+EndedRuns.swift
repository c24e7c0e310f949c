import Model

// A node writes to a new partition after every restart, so cursors grow with every restart. To keep cursors short, one
// summary entry can replace the entries for all earlier runs (epochs) of a node. This is safe only when those runs are
// fully replicated, so that no more of their messages can arrive.
extension Shard {
    /// Returns a cursor in the form in which it is sent to the client.
    ///
    /// If the client has read everything that a node wrote before that node last stopped, the cursor gets a summary
    /// entry. This one entry marks all of the node's old partitions as completely read.
    ///
    /// Older clients do not understand summary entries, so by default the cursor also lists each old partition. The
    /// list is left out only if the client's own `since` cursor used a summary entry instead of such a list.
    func summary(of startCursor: Cursor, _ topic: TopicIndex, for task: SubscribeTask) -> Cursor {
        var startCursor = startCursor
        let state = topics[topic]
        // In a memory topic, never mark old partitions as completely read, because different nodes may have received
        // different messages.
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

    /// Whether this loop has delivered all messages of the old partitions that `cursor` marks as completely read.
    ///
    /// If this node is new or was offline, it may not have received all of those messages yet. When they arrive, they
    /// must not be sent to the client, which has already seen them.
    func holdsCompleteRuns(of cursor: Cursor) -> Bool {
        cursor.completePartitions.allSatisfy { partition in
            guard let last = peers.ended.reachableComplete[partition.origin.node] else { return false }
            return partition.origin.epoch <= last && topics.deliveredThrough >= peers.ended.through
        }
    }
}
