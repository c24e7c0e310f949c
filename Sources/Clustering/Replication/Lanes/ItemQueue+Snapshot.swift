import Model

extension ItemQueue {
    /// Appends a snapshot of the registry (the cluster metadata), as a list of records. A peer needs the snapshot if it
    /// has missed metadata changes that are no longer in the log. The records of a snapshot are not numbered: their
    /// `position` is 0.
    ///
    /// The snapshot shows the registry as it is now, although most of its records are created later.
    package mutating func append(snapshotOf registry: Registry) {
        for (node, member) in registry.members.sorted(by: { $0.key < $1.key }) {
            append(.snapshot(.member(MemberRecord(node: node, name: member.name)), member.stamp))
        }
        for (_, departure) in registry.departed.sorted(by: { $0.key < $1.key }) {
            append(.snapshot(.departure(departure.record), departure.stamp))
        }
        let schedules = registry.schedules.sorted { $0.key.bytesPrecede($1.key) }
        append(list: schedules.lazy.map { Self.record(ofSchedule: $0.key, $0.value) })
        if let forgotten = registry.forgottenTopics {
            append(.snapshot(.purge(.begun), .snapshotDeletion))
            append(list: forgotten.lazy.map { LaneItem.snapshot(.purge($0), .snapshotDeletion) })
        }
        // Dead-letter topics go last. Otherwise, the readers of a deleted topic could see its successor's dead letters.
        for areDeadLetters in [false, true] {
            let items = registry.entries.lazy.flatMap { (topic: TopicEntry) -> [LaneItem?] in
                let isDeadLetter = topic.name.deadLetterSource != nil
                return isDeadLetter == areDeadLetters ? LaneItem.snapshot(of: topic) : [nil]
            }
            append(sparseList: items)
        }
    }

    private static func record(ofSchedule id: String, _ entry: ScheduleEntry) -> LaneItem {
        .snapshot(.schedule(entry.snapshotChange(id: id)), entry.stamp)
    }
}
