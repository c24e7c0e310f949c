import Model

/// The messages that were acknowledged to publishers. None of them may be lost.
package struct AcknowledgementLog {
    /// A message that a node has accepted. To find out later whether the message became durable, compare `sequence`
    /// with the progress of `process`.
    private struct Entry {
        let topic: TopicName
        let payload: String
        let process: VirtualProcess
        let sequence: UInt64
    }

    /// An acknowledged message.
    package struct Acknowledgement {
        package let topic: TopicName
        package let payload: String
        /// The node that acknowledged it.
        package let node: Int
        /// Whether it was acknowledged as replicated to a majority, and not only as stored on this node.
        package let isReplicated: Bool
    }

    private var entries: [Entry] = []
    private var received: [Acknowledgement] = []
    /// Topics that the checks skip, because they are deleted or do not keep their messages.
    package var ignored: Set<TopicName> = []
    /// Nodes that have lost their disk for good.
    package var lostDisks: Set<Int> = []

    package init() {}

    /// Adds a sequenced message. Its durability is looked up later, when ``messages`` is read.
    mutating func addPublished(_ topic: TopicName, _ payload: String, by process: VirtualProcess, at sequence: UInt64) {
        entries.append(Entry(topic: topic, payload: payload, process: process, sequence: sequence))
    }

    /// Adds an acknowledgement that a client received.
    package mutating func add(_ acknowledgement: Acknowledgement) { received.append(acknowledgement) }

    /// All acknowledged messages that must still exist.
    package var messages: [Acknowledgement] {
        let fromNodes = entries.compactMap { entry -> Acknowledgement? in
            let isReplicated = entry.process.replicatedThrough >= entry.sequence
            guard isReplicated || entry.process.storedThrough >= entry.sequence else { return nil }
            return Acknowledgement(
                topic: entry.topic, payload: entry.payload, node: entry.process.node.index, isReplicated: isReplicated)
        }
        return (fromNodes + received).filter { message in
            !ignored.contains(message.topic) && (message.isReplicated || !lostDisks.contains(message.node))
        }
    }

    package var count: Int { messages.count }
}
