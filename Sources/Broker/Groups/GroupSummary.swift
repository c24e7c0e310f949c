import Model

/// The state of a queue group, for operators.
package struct GroupSummary: Sendable {
    package let key: GroupKey
    package let topic: TopicDefinition
    /// The number of members on all nodes.
    package let members: Int
    /// The user who created the group; nil if unknown.
    package let user: String?
    private let unsettled: UInt64?

    init(_ key: GroupKey, members: Int, record: GroupRecord?, topic: TopicState) {
        self.key = key
        self.members = members
        self.topic = topic.definition
        user = record?.user
        unsettled = record.map { record in
            topic.heads.offsets.reduce(UInt64(0)) { sum, head in
                let open = head.value.subtractingWithSaturation(record.floor(of: head.key))
                let settled = record.settled.offsetCount(of: head.key, through: head.value)
                return sum.addingWithSaturation(open.subtractingWithSaturation(settled))
            }
        }
    }

    /// The group's backlog: how many messages are still waiting for an acknowledgement. It never exceeds the number of
    /// messages in the topic. Nil if the group does not use acknowledgements.
    package func waiting(in statistics: TopicStatistics) -> UInt64? { unsettled.map { min($0, statistics.messages) } }
}
