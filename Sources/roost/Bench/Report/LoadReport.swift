import Histogram
import JSON

/// The results of a load test.
struct LoadReport {
    let scenario: String
    let wireProtocol: String
    let plan: LoadPlan
    /// The size of a message in bytes.
    let messageSize: Int
    /// The pacing as text, such as "1 in flight".
    var pace = ""

    /// The number of messages that were published during the measurement.
    var published = 0
    /// The number of deliveries during the measurement.
    var deliveries = 0
    /// How long publishing took, in seconds.
    var seconds = 0.0
    /// The event counters. `bytes` and `reads` cover only the measurement, without the warm-up.
    var tally = LoadTally()
    /// The time from each message's scheduled publish time to its delivery.
    var latency: Histogram<UInt64>?
    /// How long it took to open each group of connections, such as "publishers" or "subscribers".
    var openings: [(name: String, opened: LoadClient.Opened)] = []
    /// The delivery errors of the whole benchmark.
    var faults = DeliveryLedger.Faults()

    /// The process ids of the servers being measured. If the list is empty, the report has no CPU or memory figures for
    /// servers.
    var watched: [Int32] = []
    /// The servers' CPU time and memory before the subscribers connected.
    var idle: ServerUsage?
    /// The servers' CPU time and memory after all subscribers had connected, but before the first message.
    var connected: ServerUsage?
    /// The servers' CPU time and memory at the start of the measurement.
    var before: ServerUsage?
    /// The servers' CPU time and memory at the end of the measurement.
    var after: ServerUsage?
    /// The CPU time of this client during the measurement, in nanoseconds.
    var ownTime: UInt64 = 0

    /// The servers' CPU time, in seconds per million deliveries.
    var cpuPerMillion: Double? {
        guard let before, let after, deliveries > 0 else { return nil }
        return Double(after.processorTime - min(before.processorTime, after.processorTime)) / 1e3 / Double(deliveries)
    }

    /// How much the servers' resident memory grew when the subscribers connected, in bytes per subscriber.
    var bytesPerConnection: Double? {
        guard let idle, let connected, plan.subscribers > 0 else { return nil }
        return (Double(connected.residentBytes) - Double(idle.residentBytes)) / Double(plan.subscribers)
    }

    /// A summary of the delivery errors and closed connections; nil if there are none.
    var complaint: String? {
        var words: [String] = []
        if faults.lost > 0 { words.append("\(faults.lost) lost") }
        if faults.repeated > 0 { words.append("\(faults.repeated) repeated") }
        if faults.outOfOrder > 0 { words.append("\(faults.outOfOrder) out of order") }
        if faults.strayed > 0 { words.append("\(faults.strayed) at the wrong subscriber") }
        if tally.ended > 0 { words.append("\(tally.ended) connections closed (the last: \(tally.lastEnd))") }
        return words.isEmpty ? nil : words.joined(separator: ", ")
    }
}
