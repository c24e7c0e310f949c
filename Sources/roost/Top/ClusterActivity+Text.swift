import JSON

extension ClusterActivity {
    /// The sort order of the nodes.
    enum Order: String, CaseIterable {
        case name, messages, connections, processor, memory

        /// The next sort order, wrapping around after the last.
        var next: Order { Self.allCases[(Self.allCases.firstIndex(of: self)! + 1) % Self.allCases.count] }
    }

    /// The activity as text.
    ///
    /// - Parameter count: the maximum number of rows in the topic list and in the connection list.
    func lines(by order: Order, atMost count: Int) -> [String] {
        var nodes = [["NODE", "STATE", "IN/S", "OUT/S", "CONNECTIONS", "BEHIND", "CPU", "MEMORY", "DISK FREE"]]
        nodes += self.nodes.sorted { ($1.weight(order), $0.name) < ($0.weight(order), $1.name) }.map { node in
            [
                node.name, node.state, number(node.published), number(node.delivered), number(node.connections),
                number(node.lag), node.processor.map { "\(Int($0.rounded())) %" } ?? "-",
                node.memory.map { bytes($0) } ?? "-", node.freeShare.map { "\(Int(100 * $0)) %" } ?? "-",
            ]
        }
        var topics = [["TOPIC", "IN/S", "SUBSCRIBERS", "MESSAGES", "SIZE"]]
        topics += self.topics.prefix(count).map {
            [$0.name, number($0.rate), "\($0.subscribers)", "\($0.messages)", bytes(Double($0.bytes))]
        }
        var connections = [["CONNECTION", "NODE", "USER", "ADDRESS", "PROTOCOL", "SUBSCRIPTIONS", "QUEUED"]]
        connections += self.connections.prefix(count).map {
            [
                $0.id, $0.node, $0.user.isEmpty ? "-" : $0.user, $0.address.isEmpty ? "-" : $0.address, $0.dialect,
                "\($0.subscriptions)", bytes(Double($0.queuedBytes)) + ($0.isBehind ? ", behind" : ""),
            ]
        }
        let tables = [nodes, topics, connections].map { table($0.map { $0.map(printable) }) }
        return Array(tables.joined(separator: [""])) + (note.map { ["", $0] } ?? [])
    }

    var json: [UInt8] {
        var writer = JSONWriter(reservingCapacity: 4_096)
        func write(_ name: StaticString, _ value: Double?) {
            writer.key(name)
            if let value { writer.double(value) } else { writer.null() }
        }
        func write(_ name: StaticString, _ value: String) {
            writer.key(name)
            writer.string(value)
        }
        func write(_ name: StaticString, _ value: UInt64) {
            writer.key(name)
            writer.unsigned(value)
        }
        func list<Element>(_ name: StaticString, _ elements: [Element], _ body: (Element) -> Void) {
            writer.key(name)
            writer.beginArray()
            for element in elements {
                writer.beginObject()
                body(element)
                writer.endObject()
            }
            writer.endArray()
        }
        writer.beginObject()
        write("cluster", cluster)
        list("nodes", nodes) { node in
            write("name", node.name)
            write("state", node.state)
            write("messagesIn", node.published)
            write("messagesOut", node.delivered)
            write("connections", node.connections)
            write("lag", node.lag)
            write("cpu", node.processor)
            write("memory", node.memory)
            write("diskFree", node.diskFree)
            write("diskSize", node.diskSize)
        }
        list("topics", topics) { topic in
            write("name", topic.name)
            write("messagesIn", topic.rate)
            write("messages", topic.messages)
            write("bytes", topic.bytes)
            write("subscribers", topic.subscribers)
        }
        list("connections", connections) { connection in
            write("node", connection.node)
            write("id", connection.id)
            write("user", connection.user)
            write("address", connection.address)
            write("protocol", connection.dialect)
            write("subscriptions", connection.subscriptions)
            write("queuedBytes", connection.queuedBytes)
            writer.key("behind")
            writer.bool(connection.isBehind)
        }
        writer.endObject()
        return writer.bytes
    }
}

extension ClusterActivity.Node {
    fileprivate var freeShare: Double? {
        guard let diskFree, let diskSize, diskSize > 0 else { return nil }
        return diskFree / diskSize
    }

    fileprivate func weight(_ order: ClusterActivity.Order) -> Double {
        switch order {
        case .name: 0
        case .messages: (published ?? 0) + (delivered ?? 0)
        case .connections: connections ?? 0
        case .processor: processor ?? 0
        case .memory: memory ?? 0
        }
    }
}

private func number(_ value: Double?) -> String {
    guard let value else { return "-" }
    return value > 0 && value < 10 && value != value.rounded()
        ? "\((value * 10).rounded() / 10)" : "\(Int(value.rounded()))"
}

/// Replaces control characters with `?`. The displayed names come from clients, who could otherwise inject terminal
/// escape sequences.
private func printable(_ text: String) -> String {
    String(String.UnicodeScalarView(text.unicodeScalars.map { $0.properties.generalCategory == .control ? "?" : $0 }))
}
