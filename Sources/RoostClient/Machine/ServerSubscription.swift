import JSON

/// A subscription on the node, to one topic or wildcard. Several subscribers can share it.
struct ServerSubscription {
    /// Distinguishes this subscription from earlier ones for the same topic.
    let number: Int
    let topic: String
    let group: String?
    var subscribers: [SubscriberID] = []
    var presence = PresenceTracker()
    /// Whether a ``SubscriptionRequest`` for this subscription is in flight.
    var isBusy = false
    /// The encoded options of the last subscribe request, kept to detect changes. It is `nil` while the client is not
    /// subscribed on the node.
    var sentOptions: [UInt8]?
    /// Whether an attempt to resume the subscription has failed and will be retried.
    var isRetryPending = false
    /// How many attempts to resume the subscription have failed on the current node.
    var resumeAttempts = 0
    /// How many times the client has lost its connection while a request for this subscription was in flight.
    var failedAttempts = 0
    var isEnding = false
}

/// A subscribe request that the client sends for a ``ServerSubscription``.
struct SubscriptionRequest {
    enum Purpose {
        /// Subscribes on the server for a new subscriber. `isShared` is true if other subscribers in this client may
        /// need some of the same messages.
        case start(SubscriberID, isShared: Bool)
        /// Subscribes again. The subscription starts at the position of the slowest subscriber.
        case resume
    }

    let topic: String
    let subscriptionNumber: Int
    let purpose: Purpose
}
