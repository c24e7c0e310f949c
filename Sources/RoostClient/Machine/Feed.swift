import JSON

/// A subscription on the node, to one topic or wildcard. All followers of the topic share it.
struct Feed {
    /// Distinguishes this feed from earlier ones for the same topic.
    let number: Int
    let topic: String
    let group: String?
    var followers: [FollowerID] = []
    var members = Members()
    /// Whether a ``FeedRequest`` for this feed is in flight.
    var isBusy = false
    /// The encoded attributes of the last `subscribe`. They show whether the options have changed since then. `nil` if
    /// the feed is not subscribed on the node.
    var plan: [UInt8]?
    /// Whether a resume has failed and will be retried.
    var isWaiting = false
    /// How many times a resume has failed at the current node.
    var attempts = 0
    /// How many connections have ended while a request about the feed was in flight.
    var strikes = 0
    var isEnding = false
}

/// A request that subscribes a feed on the node, or looks up the current position of its topic.
struct FeedRequest {
    enum Purpose {
        /// A follower's first subscribe. `isShared` is true if other followers may receive the same messages.
        case start(FollowerID, isShared: Bool)
        /// Gets the topic's current position, for a follower that wants only new messages.
        case locate(FollowerID)
        /// Subscribes from the earliest position of all followers.
        case resume
    }

    let topic: String
    let feed: Int
    let purpose: Purpose
}
