import Model

// A user who may not access a topic must get the same answer whether the topic exists or not. For an existing topic,
// the permission mask decides. So for a missing topic, the shard checks the mask that the topic would have.

extension Shard {
    /// The refusal for an action on a topic that does not exist.
    func refusalOfMissing(_ name: TopicName, _ action: AccessAction, for principal: Principal) -> Refusal {
        let denial = standIn(for: name, principal).flatMap { access.refusal(of: action, on: name, $0, for: principal) }
        return denial ?? access.refusalOfMissing(name, action, for: principal)
    }

    /// Predicts the definition of a topic that does not exist yet. The shard checks the predicted permission mask to
    /// decide whether `principal` may subscribe. If the result is nil, the shard checks only the principal's roles.
    func expectedDefinition(of name: TopicName, for principal: Principal) -> TopicDefinition? {
        standIn(for: name, principal) ?? access.expectedDefinition(of: name, for: principal)
    }

    /// Returns a substitute definition for checking permissions on a topic that does not exist. A dead-letter topic
    /// uses the definition of its source topic. A topic that is reserved for an application (``TopicReservation``) uses
    /// the definition that the application would give it. The result is nil if there is no such definition.
    func standIn(for name: TopicName, _ principal: Principal) -> TopicDefinition? {
        guard let source = name.deadLetterSource else { return access.expectedChannel(name, for: principal) }
        return topics[source]?.definition ?? access.expectedChannel(source, for: principal)
    }
}
