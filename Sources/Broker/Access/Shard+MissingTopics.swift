import Model

// A user who may not access a topic must get the same answer whether the topic exists or not. For an existing topic,
// the permission mask decides. So for a missing topic, the shard checks the mask that the topic would have.

extension Shard {
    /// The refusal for an action on a topic that does not exist.
    func refusalOfMissing(_ name: TopicName, _ action: AccessAction, for principal: Principal) -> Refusal {
        let denial = standIn(for: name, principal).flatMap { access.refusal(of: action, on: name, $0, for: principal) }
        return denial ?? access.refusalOfMissing(name, action, for: principal)
    }

    /// The definition that decides whether `principal` may subscribe to a topic before it exists; nil if only the roles
    /// decide.
    func expectedDefinition(of name: TopicName, for principal: Principal) -> TopicDefinition? {
        standIn(for: name, principal) ?? access.expectedDefinition(of: name, for: principal)
    }

    /// The definition to check in place of a missing channel or a missing dead-letter topic; nil for other topics.
    func standIn(for name: TopicName, _ principal: Principal) -> TopicDefinition? {
        guard let source = name.deadLetterSource else { return access.expectedChannel(name, for: principal) }
        return topics[source]?.definition ?? access.expectedChannel(source, for: principal)
    }
}
