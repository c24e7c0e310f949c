import Foundation
import JSON

/// The activity of a cluster in each minute of the last hour, combined from the samples of its nodes.
struct LastHour {
    private var minutes: [String: [String: Minute]] = [:]

    private struct Minute {
        var samples = 0.0
        var published = 0.0
        var delivered = 0.0
        var connections: Int64 = 0
    }

    /// Adds a node's response to `GET /api/v1/figures`.
    mutating func add(_ answer: JSONView, of node: String) {
        for sample in answer["samples"]?.elements() ?? [] {
            // Truncates a timestamp such as 2026-11-21T07:09:50.123Z to the minute.
            let time = String((sample["time"]?.string ?? "").prefix(16))
            var minute = minutes[time]?[node] ?? Minute()
            minute.samples += 1
            minute.published += Self.number(sample["published"])
            minute.delivered += Self.number(sample["delivered"])
            minute.connections = sample["connections"]?.integer ?? 0
            minutes[time, default: [:]][node] = minute
        }
    }

    /// The activity as a table, oldest minute first.
    ///
    /// The delivery rate is the sum over all nodes. The publish rate is the maximum instead, because every node already
    /// counts the publishes of the whole cluster.
    var lines: [String] {
        var rows = [["TIME (UTC)", "PUBLISHED/S", "DELIVERED/S", "CONNECTIONS"]]
        for (time, nodes) in minutes.sorted(by: { $0.key < $1.key }) {
            let published = nodes.values.map { $0.published / $0.samples }.max() ?? 0
            let delivered = nodes.values.reduce(0) { $0 + $1.delivered / $1.samples }
            let connections = nodes.values.reduce(0) { $0 + $1.connections }
            rows.append([
                time.replacingOccurrences(of: "T", with: " "), String(format: "%.1f", published),
                String(format: "%.1f", delivered), "\(connections)",
            ])
        }
        return table(rows)
    }

    private static func number(_ view: JSONView?) -> Double {
        view.flatMap { Double(String(decoding: $0.bytes, as: UTF8.self)) } ?? 0
    }
}
