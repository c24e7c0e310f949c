import Model

/// One step in handling a consumer's request. A step can last for several iterations of the event loop.
enum ConsumerStep {
    /// Visits the topics that match a filter. Each iteration of the event loop visits a limited number of them.
    case scan(TopicFilter, Scan, after: TopicName? = nil)
    /// Waits until the other nodes confirm that they now forward the messages that match the filter. This step is
    /// needed for in-memory topics, because a node forwards their messages only when asked.
    case awaitInterest(TopicFilter, InterestID?)
    /// Waits until the consumer group that the subscription joins is running. Gives up at the time `until`.
    case awaitAdmission(ConsumerSubscription.ID, until: MonotonicTime)
    /// Decodes the consumer's stored progress.
    case decode(Resumption)
    /// Checks whether the limits allow the stored subscriptions, starting with the one at the index `from`.
    case checkSubscriptions(Resumption, from: Int)
    /// Registers the stored subscriptions, starting with the one at the index `from`.
    case registerSubscriptions(Resumption, from: Int)
    case finishOpening(OpenedConsumer)
    case finishSubscribing([(id: ConsumerSubscription.ID, result: Result<Bool, Refusal>)], RequestReference)
    case save(ConsumerSaves.Action)

    enum Scan {
        /// Makes a new subscription start at the current end of each topic.
        case start
        /// Finds the topics in which a resumed consumer is behind.
        case resume
        /// Forgets the topics that no subscription matches any more.
        case forget
    }

    /// The `subscribe` or `unsubscribe` request that this step answers.
    var request: RequestReference? {
        switch self {
        case .finishSubscribing(_, let request), .save(.reply(_, let request)): request
        default: nil
        }
    }
}
