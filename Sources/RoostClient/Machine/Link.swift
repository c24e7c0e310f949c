import JSON

/// The connection state shared by all parts of the state machine: requests to the node, and effects.
struct Link {
    /// How many of this client's previous connections to remember. They are omitted from topic member lists.
    private static let formerLimit = 100

    var now = Duration.zero
    /// Whether there is a session, so that requests can be sent.
    var isConnected = false
    /// Increases whenever a connection ends.
    var connectionNumber = 0
    var outbox = Outbox()
    var effects: [Effect] = []
    /// Subscriptions whose `subscribe` has not returned yet, with the call and its deadline.
    private(set) var unsettled: [FollowerID: (call: CallID, deadline: Duration)] = [:]
    /// The former connections of this client.
    private(set) var former: Set<String> = []
    private var formerInOrder: [String] = []
    /// The timeout of requests.
    let timeout: Duration

    init(timeout: Duration) { self.timeout = timeout }

    mutating func perform(_ effect: Effect) { effects.append(effect) }

    /// Sends a request to the current node only. It is not sent again on another connection.
    mutating func ask(_ method: String, _ attributes: JSONValue, for origin: Request.Origin = .nobody, strikes: Int = 0)
    {
        outbox.add(method, attributes, for: origin, until: now + timeout, isSentOnce: true, strikes: strikes)
    }

    mutating func tell(_ follower: FollowerID, _ delivery: Delivery) {
        perform(.tell(follower, delivery))
        if case .gap(let gap) = delivery { perform(.notify(.gap(gap))) }
    }

    /// Reports an error that belongs to no call.
    mutating func report(_ error: RoostError) { perform(.notify(.error(error))) }

    mutating func followerBegins(_ follower: FollowerID, call: CallID, until deadline: Duration) {
        unsettled[follower] = (call, deadline)
    }

    /// Marks a subscription as active, and completes its `subscribe` call.
    mutating func followerStarted(_ follower: FollowerID) {
        guard let (call, _) = unsettled.removeValue(forKey: follower) else { return }
        perform(.settle(call, .success(nil)))
    }

    /// Records that a subscription has ended. The error is `nil` if the caller ended it.
    mutating func followerEnded(_ follower: FollowerID, _ error: RoostError?) {
        if let (call, _) = unsettled.removeValue(forKey: follower) {
            perform(.settle(call, .failure(error ?? RoostError(.closed, "The subscription has ended."))))
        } else {
            tell(follower, .ended(error))
        }
    }

    mutating func left(_ connection: String) {
        guard former.insert(connection).inserted else { return }
        formerInOrder.append(connection)
        if formerInOrder.count > Self.formerLimit { former.remove(formerInOrder.removeFirst()) }
    }
}
