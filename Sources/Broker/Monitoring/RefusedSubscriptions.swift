import Model

/// A subscription that was refused.
package struct RefusedSubscription: Equatable, Sendable {
    package let time: WallTime
    package let filter: TopicFilter
    /// The reason as text for operators.
    package let reason: String
    let client: TraceEvent.Client
}

/// The most recently refused subscriptions. They are kept so that operators can see why a client gets no messages.
struct RefusedSubscriptions {
    /// The maximum number of refusals that a loop remembers.
    static let limit = 1_000

    private var entries: [RefusedSubscription] = []
    /// The index of the oldest entry when the buffer is full.
    private var oldest = 0
    /// The number of stored refusals for each connection. Most connections have none, and for those there is no need to
    /// search `entries`.
    private var counts: [ConnectionID: Int] = [:]

    mutating func append(_ entry: RefusedSubscription) {
        if let connection = entry.client.location?.connection { counts[connection, default: 0] += 1 }
        guard entries.count == Self.limit else { return entries.append(entry) }
        if let connection = entries[oldest].client.location?.connection {
            counts[existing: connection] -= 1
            if counts[connection] == 0 { counts[connection] = nil }
        }
        entries[oldest] = entry
        oldest = (oldest + 1) % Self.limit
    }

    /// The latest refusals of a connection, newest first.
    func newest(_ count: Int, of connection: ConnectionID) -> [RefusedSubscription] {
        guard counts[connection] != nil else { return [] }
        return newest(count) { $0.client.location?.connection == connection }
    }

    /// The latest refusals, newest first.
    func newest(_ count: Int, where isWanted: (RefusedSubscription) -> Bool) -> [RefusedSubscription] {
        var found: [RefusedSubscription] = []
        for index in 0..<entries.count where found.count < count {
            let entry = entries[(oldest + entries.count - 1 - index) % entries.count]
            if isWanted(entry) { found.append(entry) }
        }
        return found
    }
}
