import Broker
import Model
import Testing

@Suite("Acknowledgements that wait")
struct PendingAcknowledgementsTests {
    private func pending() -> PendingAcknowledgements {
        PendingAcknowledgements(storedThrough: 5, limit: .seconds(5))
    }

    private func append(
        _ sequence: UInt64, _ level: Acknowledgement, to pending: inout PendingAcknowledgements, _ turn: inout Turn
    ) -> Bool {
        let connection = ConnectionID.number(UInt32(sequence))
        return pending.append(.reply(.pong), level, of: sequence, connection, .named("1"), &turn) == nil
    }

    @Test("are given back in order when their records are durable")
    func order() {
        var pending = pending()
        var turn = Turn()
        #expect(!append(5, .stored, to: &pending, &turn), "that record is stored already")
        for sequence: UInt64 in [8, 6, 7] { #expect(append(sequence, .stored, to: &pending, &turn)) }
        #expect(append(5, .replicated, to: &pending, &turn))
        #expect(pending.awaitsStorage && pending.awaitsReplicas)
        #expect(pending.stored(through: 7).map(\.connection.index) == [6, 7])
        #expect(pending.stored(through: 6).isEmpty)
        #expect(pending.stored(through: 9).map(\.connection.index) == [8])
        #expect(pending.replicated(through: 9).map(\.connection.index) == [5])
        #expect(!pending.awaitsStorage && !pending.awaitsReplicas)
    }

    @Test("do not pile up for closed connections")
    func closedConnections() {
        var pending = pending()
        var turn = Turn()
        for sequence: UInt64 in 1...10_000 {
            _ = append(sequence, .replicated, to: &pending, &turn)
            pending.dropAbandonedReplies { $0.index % 100 == 0 }
        }
        let connections = pending.replicated(through: 10_000).map(\.connection.index)
        #expect(connections.count <= 1_024)
        #expect(connections.filter { $0 % 100 == 0 }.count == 100)
    }

    @Test("for a duplicate publish are given back without a look at the other duplicates")
    func costOfDuplicate() {
        let costs = [100, 5_000].map { (count: UInt64) -> Int? in
            var pending = pending()
            var turn = Turn()
            // All later replies are out of order, like those for duplicates of earlier messages.
            _ = append(1_000_000, .replicated, to: &pending, &turn)
            for sequence in 1...count { _ = append(sequence, .replicated, to: &pending, &turn) }
            var sequence: UInt64 = 0
            return InstructionCount.ofSecondRun {
                sequence += 1
                _ = pending.replicated(through: sequence)
            }
        }
        guard let few = costs[0], let many = costs[1] else { return }
        #expect(many < 5 * few)
    }

    @Test("for duplicate publishes end after their own limits, and do not pile up for closed connections")
    func duplicates() {
        var pending = pending()
        var (first, second) = (Turn(), Turn(after: .seconds(2)))
        _ = append(9, .replicated, to: &pending, &first)
        _ = append(7, .replicated, to: &pending, &first)
        for sequence: UInt64 in [7, 6] { _ = append(sequence, .replicated, to: &pending, &second) }
        for _ in 0..<10_000 {
            _ = append(8, .replicated, to: &pending, &second)
            pending.dropAbandonedReplies { $0.index != 8 }
        }
        var due = Turn(after: .seconds(5))
        #expect(pending.removeExpired(&due).replicated.map(\.connection.index) == [9, 7])
        #expect(due.nextDeadline == .after(.seconds(7)))
        let rest = pending.replicated(through: .max).map(\.connection.index)
        #expect(rest.starts(with: [6, 7]) && rest.count <= 1_024)
        #expect(!pending.awaitsReplicas)
    }

    @Test("end in rounds if thousands reach their limit together")
    func manyExpire() {
        var pending = pending()
        var first = Turn()
        for sequence in UInt64(6)..<5_006 { _ = append(sequence, .replicated, to: &pending, &first) }
        var (due, next) = (Turn(after: .seconds(5)), Turn(after: .seconds(5)))
        #expect(pending.removeExpired(&due).replicated.count == 4_096)
        #expect(due.nextDeadline == .after(.seconds(5)))
        #expect(pending.removeExpired(&next).replicated.count == 904)
        #expect(next.nextDeadline == .distantFuture)
    }

    @Test("end after their limit")
    func limit() {
        var pending = pending()
        var (first, second) = (Turn(), Turn(after: .seconds(2)))
        _ = append(6, .stored, to: &pending, &first)
        _ = append(7, .replicated, to: &pending, &second)
        #expect(first.nextDeadline == .after(.seconds(5)))
        var due = Turn(after: .seconds(5))
        let expired = pending.removeExpired(&due)
        #expect(expired.stored.count == 1 && expired.replicated.isEmpty)
        #expect(due.nextDeadline == .after(.seconds(7)))
    }
}

@Suite("The interests of a loop")
struct InterestsTests {
    @Test("are announced once for all subscriptions, and taken back with the last one")
    func count() {
        var interests = Interests(limit: .seconds(2))
        var turn = Turn()
        let first = interests.hold(filter("a"), &turn)
        #expect(first != nil && interests.hold(filter("a"), &turn) == first)
        interests.wait(7, for: first!)
        #expect(interests.confirmed(first!, &turn) == [7])
        #expect(interests.hold(filter("a"), &turn) == nil, "the members know of it")
        for _ in 0..<3 { interests.release(filter("a"), &turn) }
        #expect(turn.words == ["add a", "remove a"] && turn.nextDeadline == .distantFuture)
    }

    @Test("are not confirmed to a subscription that waits no longer")
    func stop() {
        var interests = Interests(limit: .seconds(2))
        var turn = Turn()
        let id = interests.confirmAnnouncements(for: 7, &turn)
        interests.stopWaiting(for: id, &turn)
        #expect(interests.confirmed(id, &turn) == [] && turn.nextDeadline == .distantFuture)
        #expect(interests.failed(interests.announce(for: 8, &turn)) == [8])
    }
}

@Suite("The queries of a loop")
struct RunningQueriesTests {
    private let client = ConnectionID.number(1)

    private func begin(_ id: UInt64, _ queries: inout RunningQueries) -> Bool {
        guard let next = queries.next(for: client) else { return false }
        queries.register(
            RunningQuery(connection: client, reference: next.reference, topics: []), as: QueryID(rawValue: id))
        return true
    }

    @Test("run a few at a time, and are refused where too many wait")
    func limits() throws {
        var settings = ShardSettings()
        (settings.queries.perConnection, settings.queries.waitingPerConnection) = (1, 2)
        var queries = RunningQueries(settings: settings)
        try queries.enqueue(Query(sql: "a"), .named("1"), client)
        #expect(begin(1, &queries))
        for id in ["2", "3"] { try queries.enqueue(Query(sql: "b"), .named(id), client) }
        #expect(throws: Refusal.self) { try queries.enqueue(Query(sql: "c"), .named("4"), client) }
        #expect(!begin(2, &queries))
        #expect(queries.removeWaiting(Array("2".utf8), of: client).count == 1)
        #expect(queries.remove(QueryID(rawValue: 1)) != nil)
        #expect(begin(3, &queries) && queries.running(Array("3".utf8), of: client) == [QueryID(rawValue: 3)])
    }

    @Test("pause while their connection has no room, and end with it")
    func pause() throws {
        var queries = RunningQueries(settings: ShardSettings())
        var turn = Turn()
        try queries.enqueue(Query(sql: "a"), .named("1"), client)
        #expect(begin(1, &queries))
        queries.answered(QueryID(rawValue: 1), chunk: 0, isCongested: true, &turn)
        #expect(turn.words == [])
        queries.drained(client, &turn)
        queries.drained(client, &turn)
        queries.closed(client, &turn)
        #expect(turn.words == ["resume 1", "cancel 1"] && queries[QueryID(rawValue: 1)] == nil)
    }
}

@Suite("The subscriptions of a loop")
struct SubscriptionsWithoutShardTests {
    @Test("count a filter as forwarded from the confirmation until its last subscription ends")
    func forwarding() throws {
        var subscriptions = Subscriptions(interestLimit: .seconds(2), loops: 1)
        var turn = Turn(after: .zero)
        let ids = (0..<2).map { _ in subscriptions.holdInterest(in: filter("a"), &turn) }
        let id = try #require(ids[0])
        #expect(!subscriptions.isForwarded(filter("a")))
        _ = subscriptions.interestConfirmed(id, &turn)
        subscriptions.releaseInterest(in: filter("a"), &turn)
        #expect(subscriptions.isForwarded(filter("a")))
        subscriptions.releaseInterest(in: filter("a"), &turn)
        #expect(!subscriptions.isForwarded(filter("a")))
        #expect(turn.words == ["add a", "remove a"])
    }
}
