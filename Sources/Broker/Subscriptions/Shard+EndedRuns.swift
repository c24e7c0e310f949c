import Model

// Each run (epoch) of a node is a separate partition, so cursors grow with every restart. To shorten them, one entry
// can stand for all ended runs of a node up to a certain run. This is possible when no node will receive more messages
// of these runs.
extension Shard {
    /// Returns a cursor in the form in which it is sent to the client. If the client has read all messages from a
    /// node's ended runs, the cursor gets a summary entry that covers those runs.
    ///
    /// Clients that understand summary entries drop the covered entries, which is visible in the cursor that they
    /// resume with. All other clients still need the covered entries, because they compare cursors entry by entry.
    func summary(of place: Cursor, _ topic: TopicIndex, for task: SubscribeTask) -> Cursor {
        var place = place
        let state = topics[topic]
        // In a memory topic, different nodes may have received different messages.
        if state.definition.durability == .disk, topics.deliveredThrough >= peers.ended.through {
            complete(&place, state)
        }
        guard case .cursor(let since) = task.start(of: state.name), !since.completePartitions.isEmpty,
            !since.isRedundant
        else { return place }
        return place.reduced
    }

    private func complete(_ place: inout Cursor, _ state: TopicState) {
        var isWhole: [NodeID: Bool] = [:]
        for (partition, offset) in state.heads.offsets where partition.generation == state.definition.generation {
            let node = partition.origin.node
            guard let last = peers.ended.complete[node], partition.origin.epoch <= last else { continue }
            isWhole[node] = isWhole[node] ?? true && place[partition] >= offset
        }
        for (node, isWhole) in isWhole where isWhole {
            let last = Origin(node: node, epoch: peers.ended.complete[node]!)
            place.complete(through: Partition(origin: last, generation: state.definition.generation))
        }
    }

    /// Whether this loop has delivered all messages of the runs that a cursor marks as completely read. A new node, or
    /// one that was away, may still receive messages of these runs, which the client has already seen.
    func holdsCompleteRuns(of cursor: Cursor) -> Bool {
        cursor.completePartitions.allSatisfy { partition in
            guard let last = peers.ended.level[partition.origin.node] else { return false }
            return partition.origin.epoch <= last && topics.deliveredThrough >= peers.ended.through
        }
    }
}
