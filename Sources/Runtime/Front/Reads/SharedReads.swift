import Broker
import Model

/// Lets the subscribers of one event loop share a log read if they all need the same page.
///
/// After a burst or a failover, hundreds of subscribers catch up from the same position. With one read each, they could
/// be slower than the topic's publishers, and would then never catch up.
package struct SharedReads {
    /// For each topic, the newest read in progress.
    private var newest: [TopicName: (id: ReadID, read: TopicRead)] = [:]
    /// Maps each running read to the identical reads that were requested later and will share its result.
    private var joined: [ReadID: [ReadID]] = [:]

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
            return false
        }
        joined[running.id, default: []].append(id)
        return true
    }

    /// Call this when the log has answered a read. Returns all reads that get this answer, starting with `id`.
    package mutating func end(_ id: ReadID, of topic: TopicName) -> [ReadID] {
        if newest[topic]?.id == id { newest[topic] = nil }
        return [id] + (joined.removeValue(forKey: id) ?? [])
    }
}
