import Broker

/// A metric with its samples, as defined by the Prometheus text format 0.0.4.
package struct Metric: Sendable, Equatable {
    /// The metric's type. The raw value appears in the `# TYPE` line.
    package enum Kind: String, Sendable {
        /// A value that never decreases, except when the process restarts. Its name ends in `_total`.
        case counter
        /// Can increase and decrease.
        case gauge
        /// Counts observations in buckets.
        case histogram
    }

    /// One value with its labels.
    package struct Sample: Sendable, Equatable {
        /// Appended to the metric's name. Empty except for histograms.
        package let suffix: String
        package let labels: [Label]
        package let value: Double

        package init(_ value: Double, suffix: String = "", labels: [Label] = []) {
            self.suffix = suffix
            self.labels = labels
            self.value = value
        }
    }

    package struct Label: Sendable, Equatable {
        package let name: String
        package let value: String

        package init(_ name: String, _ value: String) {
            self.name = name
            self.value = value
        }
    }

    /// The metric's name. It starts with `roost_`, except for Prometheus's standard process metrics, which start with
    /// `process_`.
    package let name: String
    package let help: String
    package let kind: Kind
    package let samples: [Sample]

    package init(_ name: String, _ kind: Kind, help: String, samples: [Sample]) {
        precondition(
            name.hasPrefix("roost_") || name.hasPrefix("process_"), "metric names must start with roost_ or process_")
        self.name = name
        self.help = help
        self.kind = kind
        self.samples = samples
    }

    package init(_ name: String, _ kind: Kind, help: String, _ value: some BinaryInteger) {
        self.init(name, kind, help: help, samples: [Sample(Double(value))])
    }

    /// Creates a latency metric that has a separate histogram for each value of `label`. Latencies are reported in
    /// seconds.
    package init(_ name: String, help: String, by label: String, _ histograms: [(value: String, LatencyHistogram)]) {
        let bounds = LatencyHistogram.bounds.map { number(Double($0) / 1_000) } + ["+Inf"]
        let samples = histograms.flatMap { value, histogram in
            let label = Label(label, value)
            var count: UInt64 = 0
            let buckets = zip(bounds, histogram.counts).map { bound, more in
                count += more
                return Sample(Double(count), suffix: "_bucket", labels: [label, Label("le", bound)])
            }
            return buckets + [
                Sample(histogram.sum, suffix: "_sum", labels: [label]),
                Sample(Double(count), suffix: "_count", labels: [label]),
            ]
        }
        self.init(name, .histogram, help: help, samples: samples)
    }
}

extension Sequence<Metric> {
    /// All metrics in the Prometheus text format.
    package var exposition: String {
        var text = ""
        for metric in self {
            text += "# HELP \(metric.name) \(escaped(metric.help, quotes: false))\n"
            text += "# TYPE \(metric.name) \(metric.kind.rawValue)\n"
            for sample in metric.samples {
                text += metric.name + sample.suffix
                if !sample.labels.isEmpty {
                    let labels = sample.labels.map { "\($0.name)=\"\(escaped($0.value, quotes: true))\"" }
                    text += "{\(labels.joined(separator: ","))}"
                }
                text += " \(number(sample.value))\n"
            }
        }
        return text
    }
}

private func number(_ value: Double) -> String {
    if let whole = Int64(exactly: value) { return "\(whole)" }
    return value.isInfinite ? (value > 0 ? "+Inf" : "-Inf") : value.isNaN ? "NaN" : "\(value)"
}

private func escaped(_ text: String, quotes: Bool) -> String {
    var result = ""
    for character in text {
        switch character {
        case "\\": result += "\\\\"
        case "\n": result += "\\n"
        case "\"" where quotes: result += "\\\""
        default: result.append(character)
        }
    }
    return result
}
