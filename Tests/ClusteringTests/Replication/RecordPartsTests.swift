import Clustering
import Model
import Testing

@Suite("Pulls of records")
struct RecordPullsTests {
    private let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 100))
    private let holder = NodeID(rawValue: 2)

    private func finish(_ pulls: inout RecordPulls, by peer: NodeID) -> Bool {
        pulls.finished(origin, by: peer, pause: .seconds(1), timeout: .seconds(5), at: .zero)
    }

    @Test("end at once if they brought records, and after a pause if they brought none")
    func finished() {
        var pulls = RecordPulls()
        pulls.startPull(origin, from: holder, at: .zero)
        #expect(!finish(&pulls, by: NodeID(rawValue: 3)) && !finish(&pulls, by: holder) && pulls.isPulling(origin))
        pulls.expire(after: .seconds(5), at: .zero + .milliseconds(999))
        #expect(pulls.isPulling(origin))
        pulls.expire(after: .seconds(5), at: .zero + .seconds(1))
        #expect(!pulls.isPulling(origin))
        pulls.startPull(origin, from: holder, at: .zero)
        pulls.progressed(origin, at: .zero)
        #expect(finish(&pulls, by: holder) && !pulls.isPulling(origin))
    }

    @Test("end when the lane to their peer closes, but not when another lane closes")
    func lane() {
        var pulls = RecordPulls()
        pulls.startPull(origin, from: holder, at: .zero)
        pulls.end(from: NodeID(rawValue: 3))
        #expect(pulls.isPulling(origin))
        pulls.end(from: holder)
        #expect(!pulls.isPulling(origin))
    }
}

@Suite("Synced records")
struct SyncedRecordsTests {
    private let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 100))

    private func record(_ position: UInt64, sequence: UInt64) -> Sequenced {
        Sequenced(
            sequence: sequence,
            record: Record(
                origin: origin, slot: .system, position: position, time: HybridTime(milliseconds: 1, counter: 0),
                seen: 0, body: .member(MemberRecord(node: origin.node, name: "one"))))
    }

    @Test("count only after the disk has synced them, and so do the skipped ranges that follow them")
    func order() {
        var records = SyncedRecords(VersionVector(), through: 10)
        records.append([record(1, sequence: 11), record(2, sequence: 12)], at: .zero)
        let isSynced = records.skip(AbsentRange(origin: origin, slot: .system, from: 3, to: 5), after: 12)
        #expect(!isSynced && records.vector[origin, .system] == 0 && records.unsyncedBytes > 0)
        records.synced(through: 11, at: .zero)
        #expect(records.vector[origin, .system] == 1 && records.through == 11)
        records.synced(through: 12, at: .zero)
        #expect(records.vector[origin, .system] == 5 && records.unsyncedBytes == 0)
        let isSyncedAtOnce = records.skip(AbsentRange(origin: origin, slot: .system, from: 6, to: 7), after: 12)
        #expect(isSyncedAtOnce)
        #expect(records.vector[origin, .system] == 7)
    }

    @Test("advance every journal exactly as far as the sync reaches, if the journals are mixed")
    func mixed() throws {
        let other = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 100))
        let slot = Slot(of: try TopicName("a"))
        let body = record(1, sequence: 1).record.body
        let journals: [(origin: Origin, slot: Slot, position: UInt64)] = [
            (origin, slot, 1), (origin, slot, 2), (origin, slot, 0), (other, slot, 3), (origin, slot, 4),
            (origin, .system, 5), (origin, .system, 6),
        ]
        let batch = zip(journals, UInt64(1)...).map { journal, sequence in
            let record = Record(
                origin: journal.origin, slot: journal.slot, position: journal.position, time: .zero, seen: 0, body: body
            )
            return Sequenced(sequence: sequence, record: record)
        }
        var expected = VersionVector()
        for (journal, item) in zip(journals, batch) {
            expected.advance(journal.origin, journal.slot, to: journal.position)
            var records = SyncedRecords(VersionVector(), through: 0)
            records.append(batch, at: .zero)
            records.synced(through: item.sequence, at: .zero)
            #expect(records.vector == expected, "through \(item.sequence)")
        }
    }

    @Test("are reported as stalled if the disk syncs none of the waiting records in time")
    func stalled() {
        var records = SyncedRecords(VersionVector(), through: 0)
        #expect(!records.isStalled(for: .seconds(1), at: .zero + .seconds(9)))
        records.append([record(1, sequence: 1), record(2, sequence: 2)], at: .zero + .seconds(9))
        #expect(!records.isStalled(for: .seconds(1), at: .zero + .milliseconds(9_999)))
        #expect(records.isStalled(for: .seconds(1), at: .zero + .seconds(10)))
        records.synced(through: 1, at: .zero + .seconds(10))
        #expect(!records.isStalled(for: .seconds(1), at: .zero + .seconds(10)))
    }
}

@Suite("The count of replicas")
struct ReplicatedCountTests {
    private func peers(_ marks: UInt64...) -> [(node: NodeID, through: UInt64)] {
        marks.enumerated().map { (NodeID(rawValue: UInt64($0.offset) + 2), $0.element) }
    }

    @Test(
        "is the highest sequence that a majority has synced, this node among them",
        arguments: [(1, 1, 9), (2, 1, 7), (3, 3, 7), (3, 5, 7), (5, 5, 4)] as [(Int, Int, UInt64)])
    func majority(replicas: Int, members: Int, through: UInt64) {
        var count = ReplicatedCount(replicas: replicas, minimumMembers: replicas == 2 ? 2 : 1, members: members)
        #expect(count.count(own: 9, peers: peers(7, 4, 2, 0)) == through)
        #expect(count.count(own: 9, peers: peers(7, 4, 2, 0)) == nil)
    }

    @Test("never exceeds what this node has synced, and needs enough peers")
    func bounds() {
        var count = ReplicatedCount(replicas: 3, minimumMembers: 1, members: 3)
        #expect(count.count(own: 9, peers: []) == nil)
        #expect(count.count(own: 3, peers: peers(7, 4)) == 3)
    }
}

@Suite("The agreement on the records of ended processes")
struct EndedRunAgreementTests {
    private let second = NodeID(rawValue: 2)
    private let third = NodeID(rawValue: 3)
    private let ended = [NodeID(rawValue: 2): Epoch(rawValue: 200)]

    private func compare(
        _ agreement: inout EndedRunAgreement, _ digests: [NodeID: UInt64], canAgree: Bool = true, at seconds: Int
    ) -> Bool {
        agreement.compare(
            7,
            with: digests.map { .init(node: $0.key, canAgree: canAgree, agreement: ($0.value, .zero)) },
            members: [second, third], isAlone: false, interval: .seconds(5), at: .zero + .seconds(seconds))
    }

    @Test("is complete when all members have shown the same hash for long enough")
    func complete() {
        var agreement = EndedRunAgreement()
        #expect(compare(&agreement, [second: 7, third: 7], at: 4) && agreement.update(ended, through: 1))
        #expect(agreement.runs == EndedRuns(reachableComplete: ended, through: 1))
        #expect(compare(&agreement, [second: 7, third: 7], at: 5) && agreement.update(ended, through: 2))
        #expect(agreement.runs == EndedRuns(complete: ended, reachableComplete: ended, through: 2))
        #expect(!compare(&agreement, [second: 7, third: 7], at: 6))
    }

    @Test("is not complete if a member is missing or too old to take part")
    func incomplete() {
        var agreement = EndedRunAgreement()
        #expect(!compare(&agreement, [second: 7, third: 8], at: 9))
        #expect(compare(&agreement, [second: 7], at: 9) && agreement.update(ended, through: 1))
        #expect(!compare(&agreement, [second: 7, third: 7], canAgree: false, at: 9))
        #expect(agreement.runs.complete.isEmpty)
    }
}
