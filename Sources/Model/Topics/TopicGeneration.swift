/// One generation of a topic. A topic that is deleted and created again has the same name but a new generation.
package struct TopicGeneration: Hashable, Sendable {
    package let name: TopicName
    package let generation: UInt32

    package init(name: TopicName, generation: UInt32) {
        self.name = name
        self.generation = generation
    }

    /// This hash must be cheap, because `CompactDictionary` lookups use it several times for each message.
    /// `name.shortHash` is already well distributed, so no `Hasher` is needed.
    package var hashValue: Int { Int(name.shortHash &+ generation &* 0x9E37_79B9) }

    package func hash(into hasher: inout Hasher) { hasher.combine(hashValue) }
}
