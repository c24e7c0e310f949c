/// The users in a consumer group. Any of them can be charged for the group's memory, records and writes.
///
/// A group can have 1,000 users, so a decision that can be repeated considers only a few *candidates*. If none of them
/// can pay, the next users become the candidates for the next attempt.
struct GroupPayers {
    private static let candidateLimit = 16

    private(set) var users = ArrivalList<String>()

    var isEmpty: Bool { users.isEmpty }

    var candidates: [String] { Array(users.prefix(Self.candidateLimit)) }

    /// Records whether a user has members in the group.
    mutating func update(_ user: String, hasMembers: Bool) {
        if hasMembers { users.append(user) } else { users.remove(user) }
    }

    /// Moves on to other candidates. Call it when none of the current ones can pay.
    mutating func rotateCandidates() {
        guard users.count > Self.candidateLimit else { return }
        for user in candidates { users.moveToEnd(user) }
    }
}
