import Model

/// The last offset that this process has assigned in each existing topic that it has published to.
///
/// This takes about a third of the memory of a dictionary of ``Heads``. The origin is always the same, and the topic's
/// shared definition provides the name and the generation.
struct OwnOffsets: Sendable {
    private struct Element {
        var topic: TopicDefinition
        var offset: UInt64
    }

    private var elements = PagedArray<Element>()
    /// Finds a topic in `elements` by its name.
    private var positions = HashIndex()

    /// The last offset in an existing topic; 0 if this process has not published to it.
    subscript(topic: TopicDefinition) -> UInt64 { position(of: topic).map { elements[$0].offset } ?? 0 }

    /// Assigns the next offset in an existing topic, and returns it.
    mutating func advance(_ topic: TopicDefinition) -> UInt64 {
        guard let position = position(of: topic) else {
            positions.insert(elements.count, hash: topic.name.shortHash)
            elements.append(Element(topic: topic, offset: 1))
            return 1
        }
        elements[position].offset += 1
        return elements[position].offset
    }

    /// Forgets a topic's offset if its generation has ended. Must be called for every change to a topic.
    mutating func apply(_ transition: TopicTransition) {
        guard let before = transition.before, let position = position(of: before) else { return }
        if let after = transition.after, after.generation == before.generation {
            // Do not keep the old definition in memory.
            elements[position].topic = after
            return
        }
        positions.remove(position, hash: before.name.shortHash)
        elements.swapRemove(at: position)
        guard position < elements.count else { return }
        positions.move(from: elements.count, to: position, hash: elements[position].topic.name.shortHash)
    }

    private func position(of topic: TopicDefinition) -> Int? {
        positions.position(hash: topic.name.shortHash) { elements[$0].topic.name == topic.name }
    }
}
