import Model

/// Counts the subscriptions of one event loop, and finds the connections that have subscribed to a wildcard.
package struct Subscriptions {
    package private(set) var count = 0
    /// The connections that have subscribed to each wildcard, in the order of subscribing.
    private var wildcards = FilterTree<ConnectionList>()
    /// For each topic that does not exist yet, the subscribed connections that are waiting for it.
    private var waiting: [TopicName: ConnectionList] = [:]

    package mutating func insert(_ filter: TopicFilter, of connection: ConnectionID) {
        count += 1
        if filter.exact == nil { wildcards.edit(filter) { $0.append(connection) } }
    }

    package mutating func remove(_ filter: TopicFilter, of connection: ConnectionID) {
        count -= 1
        if filter.exact == nil { wildcards.edit(filter) { $0.remove(connection) } }
        if !waiting.isEmpty, let name = filter.exact { waiting[name].remove(connection) }
    }

    mutating func wait(_ connection: ConnectionID, for topic: TopicName) { waiting[topic].append(connection) }

    func waiting(for topic: TopicName) -> ConnectionList { waiting[topic] ?? ConnectionList() }

    mutating func takeWaiting(for topic: TopicName) -> ConnectionList {
        waiting.removeValue(forKey: topic) ?? ConnectionList()
    }

    /// The wildcards that match a topic, with the connections that have subscribed to them.
    func wildcards(matching topic: TopicName) -> [(filter: TopicFilter, value: ConnectionList)] {
        wildcards.matches(topic)
    }
}
