import Model

/// The state of a consumer that the directory has granted, until all its subscriptions are registered.
///
/// A consumer resumes in three phases, each of which can take several iterations of the event loop:
///
/// 1. It decodes its stored progress.
/// 2. Once the grant is replicated, it checks whether the limits allow its subscriptions.
/// 3. It registers the subscriptions.
///
/// This is a class, so that a ``ConsumerStep`` can continue the decoding without copying the results.
final class Resumption {
    /// What the subscriptions that are checked so far need from the limits of their user.
    struct Demand {
        var groups: [ConsumerSubscription.ID] = []
        /// How many subscriptions count as announcements to the other nodes.
        var announcements = 0
        /// How many of these announcements are wildcards.
        var wildcards = 0
    }

    var decoder: ProgressDecoder
    var demand = Demand()
    /// When the consumer stops waiting for the queue of announcements; nil unless it is waiting.
    var backlogDeadline: MonotonicTime?
    /// The size of the stored progress in bytes.
    let size: Int
    /// False for a new consumer.
    let isResumed: Bool
    private let generation: UInt64

    /// - Parameter snapshot: nil for a new consumer.
    init(generation: UInt64, from snapshot: ConsumerSnapshot?) {
        self.generation = generation
        decoder = ProgressDecoder(snapshot?.progress ?? [])
        size = snapshot?.progress.count ?? 0
        isResumed = snapshot != nil
    }

    /// The reply to the client. It is complete when the decoder has finished.
    var opened: OpenedConsumer {
        OpenedConsumer(
            isResumed: isResumed, generation: generation, subscriptions: decoder.subscriptions,
            state: decoder.progress.state)
    }

    /// Up to `limit` subscriptions, starting at this index.
    func subscriptions(from start: Int, limit: Int) -> ArraySlice<ConsumerSubscription> {
        decoder.subscriptions[start...].prefix(limit)
    }
}
