import JSON

/// The members of one topic, and which of them are typing.
struct PresenceTracker {
    private var order: [String] = []
    private var members: [String: Member] = [:]
    private var count = 0
    private(set) var typists: [Member] = []
    /// The presence state that this client has set for itself; `nil` if it has set none.
    var state: JSONValue?
    /// Identifies the in-flight request for the member list. Updates that arrive before the response are ignored,
    /// because the list in the response includes them.
    var listRequest: Int?
    /// Whether sending the state or requesting the list has failed with a temporary error.
    var isRetryPending = false

    /// Whether the topic has so many members that the node sends only a count instead of a list.
    var isCountOnly: Bool { count > members.count }

    /// Replaces the member list with the list from the node, and returns the changes. For a topic with many members,
    /// `list` is empty and the node sends only `count`.
    mutating func replace(_ list: [Member], count: Int, previousSessions: Set<String>) -> Presence {
        let current = list.filter { !previousSessions.contains($0.connection) }
        let before = members
        let left = order.filter { connection in !current.contains { $0.connection == connection } }
        order = current.map(\.connection)
        members = Dictionary(current.map { ($0.connection, $0) }) { first, _ in first }
        return summary(
            list.isEmpty ? count : members.count, joined: current.filter { before[$0.connection] == nil },
            left: left.compactMap { before[$0] },
            changed: current.filter { each in before[each.connection].map { $0.state != each.state } ?? false })
    }

    /// Applies one presence update. Returns the changes, or `nil` if the update is ignored.
    mutating func update(_ event: String, _ data: JSONView, previousSessions: Set<String>) -> Presence? {
        if event == "count" {
            members = [:]
            order = []
            return summary(data["members"]?.integer.map(Int.init) ?? 0)
        }
        let member = Member(data)
        if event == "leave" {
            guard members.removeValue(forKey: member.connection) != nil else { return nil }
            order.removeAll { $0 == member.connection }
            return summary(members.count, left: [member])
        }
        guard !previousSessions.contains(member.connection) else { return nil }
        guard members.updateValue(member, forKey: member.connection) == nil else {
            return summary(members.count, changed: [member])
        }
        order.append(member.connection)
        return summary(members.count, joined: [member])
    }

    /// Records that a member has started or stopped typing.
    mutating func setTyping(_ data: JSONView, isTyping: Bool) {
        let member = Member(data)
        typists.removeAll { $0.connection == member.connection }
        if isTyping { typists.append(member) }
    }

    /// Clears all typing indicators. Returns whether anyone was typing.
    mutating func clearTypists() -> Bool {
        defer { typists = [] }
        return !typists.isEmpty
    }

    private mutating func summary(
        _ count: Int, joined: [Member] = [], left: [Member] = [], changed: [Member] = []
    ) -> Presence {
        self.count = count
        return Presence(
            members: order.compactMap { members[$0] }, count: count, joined: joined, left: left, changed: changed)
    }
}
