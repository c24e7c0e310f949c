import Model

/// The state that decides which consumers subscribe to a topic, and which of them may read it. The ``AccessPolicy``
/// also matters, but is not included.
///
/// A consumer can gain read access to the topic only if one of these values or the policy changes.
struct ConsumerConditions: Equatable {
    /// See ``Consumers/version``.
    private let consumersVersion: UInt64
    /// See ``Sessions/rightsVersion``.
    private let rightsVersion: UInt64
    /// See ``Topics/readDefinition(of:)``.
    private let definition: TopicDefinition

    init(of topic: TopicIndex, _ consumers: Consumers, _ context: ShardContext) {
        consumersVersion = consumers.version
        rightsVersion = context.sessions.rightsVersion
        definition = context.topics.readDefinition(of: context.topics[topic])
    }
}
