import Broker
import Model

/// Shows the node's metrics under `$SYS/broker`, with mosquitto's names. These topics are not stored.
struct MQTTSystemTopics {
    /// The client's `$SYS` filters. The broker's subscription limit bounds their number.
    private var filters = FilterTree<MQTTSubscription.Options>()
    /// The last value that the client received for each topic.
    private var sent: [TopicName: String] = [:]

    /// Whether a filter is about these topics.
    static func serves(_ filter: TopicFilter) -> Bool { filter.text.utf8.starts(with: "$SYS/".utf8) }

    /// Subscribes to the `$SYS` topics that match the filter.
    mutating func subscribe(_ filter: TopicFilter, _ options: MQTTSubscription.Options) {
        filters[filter] = options
        sent = sent.filter { !filter.matches($0.key) }
    }

    mutating func unsubscribe(_ filter: TopicFilter) { filters[filter] = nil }

    /// Sends the client the `$SYS` statistics that have changed. The first message that the client gets on each `$SYS`
    /// topic is marked as retained.
    mutating func report(_ report: StatusReport, uptime: Duration, _ turn: inout MQTTTurn) {
        guard !filters.isEmpty else { return }
        let figures = report.figures
        let values: KeyValuePairs<String, String> = [
            "version": "roost version \(figures.version)", "uptime": "\(uptime.components.seconds) seconds",
            "clients/connected": "\(figures.connections)", "subscriptions/count": "\(figures.subscriptions)",
            "messages/received": "\(figures.messagesIn)", "messages/sent": "\(figures.messagesOut)",
            "heap/current": "\(figures.memory)", "topics/count": "\(figures.topics)", "node": figures.node,
            "cluster/alive": "\(report.cluster.members.count { $0.state == "alive" })",
        ]
        for (path, value) in values {
            guard let name = try? TopicName("$SYS/broker/\(path)") else { preconditionFailure("invalid path \(path)") }
            let matches = filters.matches(name)
            guard !matches.isEmpty, sent[name] != value else { continue }
            var packet = MQTTPacket.Publish(topic: name.text, isRetained: sent[name] == nil, payload: Array(value.utf8))
            for id in matches.compactMap(\.value.identifier) { packet.properties.append(.subscriptionID, number: id) }
            turn.send(turn.encoder.publish(packet))
            sent[name] = value
        }
    }
}
