import Broker
import Model

/// Lets the subscribers of one event loop share a log read if they all need the same page.
///
/// After a burst or a failover, hundreds of subscribers catch up from the same position. With one read each, they could
/// be slower than the topic's publishers, and would then never catch up.
package struct SharedReads {
    /// For each topic, the newest read in progress.
    private var newest: [TopicName: (id: ReadID, read: TopicRead)] = [:]
    /// The reads in progress that can be shared.
    private var runs: [ReadID: Run] = [:]

    private struct Run {
        let topic: TopicName
        /// The reads that get the result, in order of arrival.
        var readers: [ReadID]
        let cancellation = ReadCancellation()
    }

    package init() {}

    /// Call this before sending a read to the log.
    ///
    /// - Returns: true if an equal read is in progress. Then do not send this one.
    package mutating func join(_ id: ReadID, _ read: TopicRead) -> Bool {
        // A read that joins an earlier read could miss the records that were written in between. Only `.following`
        // reads are safe to share, because they specify which records the result must include.
        guard case .following = read.mode else { return false }
        guard let running = newest[read.topic], running.read == read else {
            newest[read.topic] = (id, read)
            runs[id] = Run(topic: read.topic, readers: [id])
            return false
        }
        runs[running.id]?.readers.append(id)
        return true
    }

    /// What to pass to the log along with a read. It is nil if the read is not in the mode `following`, the only one
    /// that waits for a full disk.
    package func cancellation(of id: ReadID) -> ReadCancellation? { runs[id]?.cancellation }

    /// Removes and returns the readers that no longer need a result. Cancels each read that has no reader left.
    package mutating func removeReaders(where isAbandoned: (ReadID) -> Bool) -> [ReadID] {
        var removed: [ReadID] = []
        for (id, run) in runs where run.readers.contains(where: isAbandoned) {
            removed += run.readers.filter(isAbandoned)
            let remaining = run.readers.filter { !isAbandoned($0) }
            runs[id]?.readers = remaining
            guard remaining.isEmpty else { continue }
            run.cancellation.cancel()
            if newest[run.topic]?.id == id { newest[run.topic] = nil }
        }
        return removed
    }

    /// Call this when the log has answered a read. Returns all reads that get this answer, in order of arrival.
    package mutating func end(_ id: ReadID, of topic: TopicName) -> [ReadID] {
        if newest[topic]?.id == id { newest[topic] = nil }
        return runs.removeValue(forKey: id)?.readers ?? [id]
    }
}
