/// The metrics of a node from `/metrics`.
struct NodeMetrics: Sendable {
    private let samples: [Substring: [(labels: Substring, value: Double)]]

    /// Parses the Prometheus text format, as nodes write it.
    init(_ text: [UInt8]) {
        var samples: [Substring: [(labels: Substring, value: Double)]] = [:]
        for line in String(decoding: text, as: UTF8.self).split(separator: "\n") where !line.hasPrefix("#") {
            guard let space = line.lastIndex(of: " "), let value = Double(line[line.index(after: space)...]) else {
                continue
            }
            let series = line[..<space]
            let name = series.prefix { $0 != "{" }
            samples[name, default: []].append((series[name.endIndex...], value))
        }
        self.samples = samples
    }

    /// Returns one value for each time series of a metric. `label`, such as `id="7"`, selects only the series with that
    /// label.
    func values(_ name: String, _ label: String = "") -> [Double] {
        (samples[name[...]] ?? []).filter { label.isEmpty || $0.labels.contains(label) }.map(\.value)
    }

    /// The sum of the values; 0 if there are none.
    func total(_ name: String, _ label: String = "") -> Double { values(name, label).reduce(0, +) }

    /// Returns a label's value from the metric's first series.
    func text(_ name: String, label: String) -> String? {
        guard let labels = samples[name[...]]?.first?.labels, let start = labels.firstRange(of: "\(label)=\"") else {
            return nil
        }
        return String(labels[start.upperBound...].prefix { $0 != "\"" })
    }
}

/// Runs `body` and throws if it takes longer than `limit`. Without this timeout, a request to a suspended node would
/// hang: the node still accepts connections but never responds.
func answer<Value: Sendable>(
    within limit: Duration, _ body: @escaping @Sendable () async throws -> Value
) async throws -> Value {
    try await withThrowingTaskGroup(of: Value.self) { group in
        group.addTask(operation: body)
        group.addTask {
            try await Task.sleep(for: limit)
            throw CommandFailure.unreachable("no answer within \(limit.components.seconds) s")
        }
        defer { group.cancelAll() }
        return try await group.next()!
    }
}
