/// Counts events by reason.
package struct Tally<Reason: CaseIterable & Equatable & RawRepresentable<String> & Sendable>: Sendable, Equatable {
    private var counts = [UInt64](repeating: 0, count: Reason.allCases.count)

    package init() {}

    /// The number of events with this reason.
    package subscript(reason: Reason) -> UInt64 {
        get { counts[Self.index(reason)] }
        set { counts[Self.index(reason)] = newValue }
    }

    /// Adds the counts of another tally.
    mutating func add(_ other: Self) {
        for index in counts.indices { counts[index] += other.counts[index] }
    }

    /// One sample for each reason, with the reason as label.
    var samples: [Metric.Sample] {
        zip(Reason.allCases, counts).map { Metric.Sample(Double($1), labels: [.init("reason", $0.rawValue)]) }
    }

    private static func index(_ reason: Reason) -> Int {
        var index = 0
        for each in Reason.allCases {
            if each == reason { return index }
            index += 1
        }
        preconditionFailure("allCases contains every reason")
    }
}
