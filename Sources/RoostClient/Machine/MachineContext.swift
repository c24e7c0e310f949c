import JSON

/// The state that all parts of the state machine share: the time, the requests to the node, and the actions (*effects*)
/// that the machine's caller must perform.
struct MachineContext {
    /// How many ids of previous sessions the client remembers. After a reconnect, a topic's member list may still show
    /// the client's old session. The ids let the client recognize and hide that entry.
    private static let maxPreviousSessions = 100

    var now = Duration.zero
    /// Whether there is a session, so that requests can be sent.
    var isConnected = false
    /// Increases whenever a connection ends.
    var connectionNumber = 0
    var outbox = Outbox()
    var effects: [Effect] = []
    /// Subscribers whose `subscribe` call has not returned yet, each with the call and its deadline.
    private(set) var pendingSubscribes: [SubscriberID: (call: CallID, deadline: Duration)] = [:]
    /// The ids of this client's previous sessions.
    private(set) var previousSessions: Set<String> = []
    private var previousSessionsInOrder: [String] = []
    /// The timeout of requests.
    let timeout: Duration

    init(timeout: Duration) { self.timeout = timeout }

    mutating func addEffect(_ effect: Effect) { effects.append(effect) }

    /// Sends a request to the current node only. It is not sent again on another connection.
    mutating func sendInternal(
        _ method: String, _ attributes: JSONValue, for requester: Request.Requester = .ignored, failedAttempts: Int = 0
    ) {
        outbox.add(
            method, attributes, for: requester, until: now + timeout, isSentOnce: true, failedAttempts: failedAttempts)
    }

    mutating func deliver(_ subscriber: SubscriberID, _ delivery: Delivery) {
        addEffect(.deliver(subscriber, delivery))
        if case .gap(let gap) = delivery { addEffect(.emit(.gap(gap))) }
    }

    /// Reports a background error: an error that was not caused by a particular call.
    mutating func reportError(_ error: RoostError) { addEffect(.emit(.error(error))) }

    mutating func addPendingSubscribe(_ subscriber: SubscriberID, call: CallID, until deadline: Duration) {
        pendingSubscribes[subscriber] = (call, deadline)
    }

    /// Marks a subscription as active, and completes its `subscribe` call.
    mutating func resolveSubscribe(_ subscriber: SubscriberID) {
        guard let (call, _) = pendingSubscribes.removeValue(forKey: subscriber) else { return }
        addEffect(.completeCall(call, .success(nil)))
    }

    /// Reports that a subscriber has ended. The error is `nil` if the application unsubscribed.
    mutating func reportEnd(_ subscriber: SubscriberID, _ error: RoostError?) {
        if let (call, _) = pendingSubscribes.removeValue(forKey: subscriber) {
            addEffect(.completeCall(call, .failure(error ?? RoostError(.closed, "The subscription has ended."))))
        } else {
            deliver(subscriber, .ended(error))
        }
    }

    mutating func addPreviousSession(_ sessionID: String) {
        guard previousSessions.insert(sessionID).inserted else { return }
        previousSessionsInOrder.append(sessionID)
        if previousSessionsInOrder.count > Self.maxPreviousSessions {
            previousSessions.remove(previousSessionsInOrder.removeFirst())
        }
    }
}
