import Model

extension World {
    /// Missing or wrong deliveries to clients. Call it when the cluster is idle.
    package func deliveryProblems(to clients: [VirtualClient], of topics: [TopicName]) -> [String] {
        var problems = clients.flatMap(\.violations)
        guard let process = nodes.compactMap(\.process).first else { return ["no node runs"] }
        for topic in topics {
            let history = process.history(of: topic)
            for client in clients {
                guard let state = client.state(of: topic) else { continue }
                let missing = state.missing(of: history)
                guard let first = missing.first else { continue }
                problems.append(
                    "\(client.name) on node \(client.node ?? -1) misses \(missing.count) of \(history.count) "
                        + "messages of \(topic), "
                        + "the first is \(first.payload) at \(first.partition) \(first.offset)")
            }
        }
        return problems + disorder(of: clients, topics)
    }

    /// Describes the subscribers that received messages in the wrong order. Order is checked among the messages that
    /// were published on one connection.
    private func disorder(of clients: [VirtualClient], _ topics: [TopicName]) -> [String] {
        var problems: [String] = []
        for publisher in clients {
            for (_, published) in publisher.acknowledgedAtOnce.sorted(by: { $0.key < $1.key }) {
                let numbers = Dictionary(uniqueKeysWithValues: published.map { ($0, Self.number(of: $0)) })
                for subscriber in clients {
                    for topic in topics {
                        let got = (subscriber.state(of: topic)?.payloads ?? []).compactMap { numbers[$0] }
                        guard let wrong = zip(got, got.dropFirst()).first(where: { $0 > $1 }) else { continue }
                        problems.append(
                            "\(subscriber.name) got \(publisher.name)'s number \(wrong.0) before \(wrong.1) in \(topic)"
                        )
                    }
                }
            }
        }
        return problems
    }

    private static func number(of payload: String) -> Int {
        payload.split(separator: "-").last.flatMap { Int($0) } ?? 0
    }
}
