import Model

/// The subscriber counts that a node sends to its peers, and the time until the next report.
///
/// Encoding or decoding a report holds up replication, because both run in the control plane. To keep these delays
/// short and rare, reports have a size limit, and a node sends large reports less often.
package struct SubscriberCountReport: Sendable {
    /// The maximum number of topics in a report. The topics with the fewest subscribers are left out.
    package static let maximumTopics = 30_000
    /// The maximum size of a report in bytes. If not all topics fit, those with the fewest subscribers are left out.
    package static let maximumBytes = LaneItem.wholeBytes
    /// The longest time between two reports, in seconds.
    package static let maximumInterval = 10
    /// Each 128 KiB of subscriber counts adds one second to the time between reports.
    private static let bytesPerSecond = 128 * 1_024

    private typealias Entry = (key: TopicName, value: UInt64, position: TopicName.Position)

    /// The number of subscribers of each reported topic.
    package let counts: [TopicName: UInt64]
    /// The time until the next report, in seconds: from 1 to ``maximumInterval``.
    package let interval: Int

    /// Selects the subscriber counts to report. This goes through every topic in `all`, so do not call it on the thread
    /// of the control plane.
    package init(_ all: [TopicName: UInt64]) {
        let bytes: Int = all.keys.reduce(0) { $0 + LaneItem.sizeOfCount(for: $1) }
        let fits = bytes <= Self.maximumBytes && all.count <= Self.maximumTopics
        counts = fits ? all : Self.largest(of: all)
        interval = min(Self.maximumInterval, 1 + bytes / Self.bytesPerSecond)
    }

    /// Selects the topics with the most subscribers, as many as fit into one report.
    private static func largest(of all: [TopicName: UInt64]) -> [TopicName: UInt64] {
        // Sorting a million topics would take seconds. So collect twice `maximumTopics` candidates, keep the half with
        // the most subscribers, and repeat.
        var candidates: [Entry] = []
        var cutoff: Entry?
        for (name, count) in all {
            let entry: Entry = (name, count, TopicName.Position(name))
            if let cutoff, precedes(cutoff, entry) { continue }
            candidates.append(entry)
            guard candidates.count == 2 * maximumTopics else { continue }
            candidates.sort(by: precedes)
            candidates.removeLast(maximumTopics)
            cutoff = candidates.last
        }
        candidates.sort(by: precedes)
        var selected: [TopicName: UInt64] = [:]
        var bytes = 0
        for entry in candidates.prefix(maximumTopics) {
            bytes += LaneItem.sizeOfCount(for: entry.key)
            guard bytes <= maximumBytes else { break }
            selected[entry.key] = entry.value
        }
        return selected
    }

    /// Larger counts come first. Equal counts are ordered by name, so that each report selects the same topics.
    private static func precedes(_ left: Entry, _ right: Entry) -> Bool {
        left.value == right.value ? left.position.precedes(right.position) : left.value > right.value
    }
}
