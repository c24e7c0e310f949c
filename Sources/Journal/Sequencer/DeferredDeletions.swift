import DequeModule
import Model

/// The deletions by peers that this node has yet to copy into its own journal, oldest first.
///
/// On a third node, a copy can overtake the last messages of its topic, and hide them. So a deletion is copied only
/// when the uncopied ones could take too much memory there. By then, that node normally has the original.
struct DeferredDeletions: Sendable {
    private var waiting = Deque<(topic: TopicGeneration, rowCount: Int)>()
    private var rowCount = 0
    private let topicLimit: Int
    private let rowLimit: Int

    init(settings: SequencerSettings) {
        topicLimit = settings.deferredDeletions
        rowLimit = settings.rows / 10
    }

    /// Adds the deletion of a topic, which has freed `count` rows.
    mutating func append(_ topic: TopicGeneration, rowCount count: Int) {
        waiting.append((topic, count))
        rowCount += count
    }

    /// Removes and returns the oldest deletion if a limit is exceeded.
    mutating func removeExcess() -> TopicGeneration? {
        guard waiting.count > topicLimit || rowCount > rowLimit, let oldest = waiting.popFirst() else { return nil }
        rowCount -= oldest.rowCount
        return oldest.topic
    }
}
