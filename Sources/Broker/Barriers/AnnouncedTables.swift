import Model

/// Remembers the tables in which the peers expect private rows, so that each table is announced only once.
package struct AnnouncedTables {
    /// The maximum number of confirmed tables, and of missing ones: 16,384. A full list is emptied, and its tables are
    /// then announced again.
    package static let limit = 16_384

    private var confirmed: Set<TopicGeneration> = []
    /// The tables that a peer did not have at their last announcement, and when this was first the case.
    private var missingSince: [TopicGeneration: MonotonicTime] = [:]

    package init() {}

    /// Whether all peers expect private rows in a table.
    package func isConfirmed(_ table: TopicGeneration) -> Bool { confirmed.contains(table) }

    /// How long some peer has lacked a table; zero if none is known to lack it.
    package func missingTime(of table: TopicGeneration, at now: MonotonicTime) -> Duration {
        missingSince[table].map { now - $0 } ?? .zero
    }

    /// Notes that all peers expect private rows in a table.
    package mutating func confirm(_ table: TopicGeneration) {
        if confirmed.count >= Self.limit { confirmed = [] }
        confirmed.insert(table)
        missingSince[table] = nil
    }

    /// Notes that some peer does not have a table.
    package mutating func markMissing(_ table: TopicGeneration, at now: MonotonicTime) {
        guard missingSince[table] == nil else { return }
        if missingSince.count >= Self.limit { missingSince = [:] }
        missingSince[table] = now
    }

    /// Call this when a peer has appeared. It has heard none of the announcements.
    package mutating func discardConfirmations() { confirmed = [] }
}
