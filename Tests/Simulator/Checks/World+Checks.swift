import Journal
import Model

extension World {
    /// Ends all faults: repairs the network, frees disk space and starts stopped nodes.
    package func recover() {
        network.heal()
        for node in nodes {
            node.storage.capacity = .max
            if !node.isRunning { node.start() }
        }
        logEvent("recovers", node: -1)
    }

    /// Ends all faults, waits until all nodes have the same data, and returns all violations.
    package func recoverAndCheck(atMost limit: Duration = .seconds(120)) -> [String] {
        recover()
        let convergence = Convergence(self)
        guard run(atMost: limit, until: { convergence.difference == nil }) else {
            return ["no rest within \(limit): \(convergence.difference ?? "")"]
        }
        run(for: .seconds(1))
        return findViolations()
    }

    /// Checks the running nodes: all must show the same history, without duplicates, and with every acknowledged
    /// message.
    package func findViolations() -> [String] {
        var problems = exceeded
        let running = nodes.compactMap(\.process)
        guard let first = running.first else { return ["no node runs"] }
        var shown: [TopicName: Set<String>] = [:]
        for topic in first.topics where !acknowledgements.ignored.contains(topic) {
            let reference = first.history(of: topic)
            shown[topic] = Set(reference.map(\.payload))
            for process in running
            where Set(process.history(of: topic).map(\.payload)).count != process.history(of: topic).count {
                problems.append("\(topic) shows a message twice on node \(process.node.index)")
            }
            for process in running.dropFirst() {
                let other = process.history(of: topic)
                guard other != reference else { continue }
                let lone = Set(reference).symmetricDifference(other).map(\.description).sorted()
                problems.append(
                    "nodes \(first.node.index) and \(process.node.index) show other histories of \(topic): "
                        + "\(reference.count) and \(other.count) messages; only one has \(lone.prefix(4))")
            }
        }
        for message in acknowledgements.messages where shown[message.topic]?.contains(message.payload) != true {
            problems.append(
                "\(message.payload) in \(message.topic), \(message.isReplicated ? "replicated" : "stored") "
                    + "by node \(message.node), is gone")
        }
        return problems
    }
}

extension World {
    /// Creates a topic on a node. Returns false if the node is down or refuses.
    @discardableResult
    package func create(
        _ topic: TopicName, on node: Int, kind: TopicDefinition.Kind = .stream,
        durability: TopicDefinition.Durability = .disk, settings: TopicSettings = TopicSettings()
    ) -> Bool {
        guard let process = nodes[node].process, process.ledger.unavailableReason == nil else { return false }
        let result = process.ledger.sequence { sequencer, wall, batch in
            sequencer.create(
                topic, kind: kind, durability: durability, owner: "", groups: [], settings: settings, at: wall,
                into: &batch)
        }
        process.runControlPlane()
        guard case .success = result else { return false }
        logEvent("creates", node: node)
        return true
    }

    /// Publishes a JSON string on a node, without a client session. Returns false if the node is down or refuses.
    ///
    /// - Parameter awaitsReplicas: whether the publisher waits for `replicated`.
    @discardableResult
    package func publish(
        _ payload: String, to topic: TopicName, on node: Int, messageID: String? = nil, awaitsReplicas: Bool = false
    ) -> Bool {
        guard let process = nodes[node].process, process.ledger.unavailableReason == nil else { return false }
        let draft = Draft(
            topic: topic, event: "new-message", key: nil, publisher: "", source: "", messageID: messageID,
            timeToLive: nil, payload: Array("\"\(payload)\"".utf8), needsOwnRecord: awaitsReplicas)
        let result = process.ledger.sequence { sequencer, wall, batch in
            sequencer.publish(draft, at: wall, into: &batch)
        }
        process.runControlPlane()
        guard case .success(let receipt) = result else { return false }
        logEvent("publishes", node: node, receipt.offset, isShown: false)
        acknowledgements.addPublished(topic, payload, by: process, at: receipt.sequence)
        return true
    }
}

extension World {
    /// Writes a table row on a node, or deletes it if `value` is nil. Returns the refusal, if any.
    @discardableResult
    package func write(_ value: String?, to key: String, of table: TopicName, on node: Int) -> SequencerRefusal? {
        guard let process = nodes[node].process, process.ledger.unavailableReason == nil else { return nil }
        let draft = Draft(
            topic: table, event: "new-message", key: key, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Array((value.map { "\"\($0)\"" } ?? "null").utf8),
            row: RowDraft(readers: .kept, rights: .all, writer: nil))
        let result = process.ledger.sequence { sequencer, wall, batch in
            sequencer.publish(draft, at: wall, into: &batch)
        }
        process.runControlPlane()
        guard case .failure(let refusal) = result else { return nil }
        return refusal
    }

    /// The differences between the tables of the running nodes: first their histories, then row by row.
    package func rowDifferences(of table: TopicName, keys: [String]) -> [String] {
        var differences: [String] = []
        let running = nodes.compactMap(\.process)
        for process in running.dropFirst() {
            if process.history(of: table) != running[0].history(of: table) {
                differences.append(
                    "nodes \(running[0].node.index) and \(process.node.index) show other histories of \(table)")
            }
            for key in keys where process.row(key, of: table) != running[0].row(key, of: table) {
                differences.append(
                    "row \(key) is \(running[0].row(key, of: table) ?? "none") on node \(running[0].node.index) and "
                        + "\(process.row(key, of: table) ?? "none") on node \(process.node.index)")
            }
        }
        return differences
    }
}

extension World {
    /// Deletes a topic on a node, even if its disk is full. Returns false if the node is down or refuses.
    @discardableResult
    package func destroy(_ topic: TopicName, on node: Int) -> Bool {
        guard let process = nodes[node].process else { return false }
        let result = process.ledger.sequence { sequencer, wall, batch in
            sequencer.destroy(topic, at: wall, into: &batch)
        }
        process.runControlPlane()
        guard case .success = result else { return false }
        logEvent("destroys", node: node)
        return true
    }

    /// Runs an operator's purge on one node, which makes all nodes forget the names of deleted topics. Returns false if
    /// the node is down or refuses.
    @discardableResult
    package func purge(on node: Int) -> Bool {
        guard let process = nodes[node].process, process.ledger.unavailableReason == nil else { return false }
        process.ledger.sequence { sequencer, wall, batch in sequencer.purge(at: wall, into: &batch) }
        process.runControlPlane()
        logEvent("purges", node: node)
        return true
    }

    /// Removes the member `victim` by running the operator's command on `node`. Returns false if `node` is down or
    /// refuses.
    @discardableResult
    package func remove(_ victim: Int, on node: Int) -> Bool {
        guard let process = nodes[node].process, process.ledger.unavailableReason == nil, victim != node else {
            return false
        }
        let departure = DepartureRecord(node: nodes[victim].id, name: "node-\(victim)", user: "")
        process.ledger.sequence { sequencer, wall, batch in sequencer.remove(departure, at: wall, into: &batch) }
        process.runControlPlane()
        logEvent("removes", node: node, UInt64(victim))
        return true
    }

    /// Runs a compaction on every running node.
    package func compact() {
        for process in nodes.compactMap(\.process) { process.disk.compact(at: process.node.wall) }
    }

    /// The topics whose histories differ between running nodes, including topics that the other checks skip.
    package func differentHistories(of topics: [TopicName]) -> [String] {
        let running = nodes.compactMap(\.process)
        return topics.flatMap { topic in
            running.dropFirst().compactMap { process in
                let (one, other) = (running[0].history(of: topic), process.history(of: topic))
                return one == other
                    ? nil
                    : "nodes 0 and \(process.node.index) show other histories of \(topic): "
                        + "\(one.count) and \(other.count), \(one) and \(other)"
            }
        }
    }
}
