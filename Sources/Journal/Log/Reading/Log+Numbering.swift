import Model

extension Log {
    /// Returns the converter between a topic's message numbers and cursors; nil if the read does not ask for message
    /// numbers.
    func numbers(for read: TopicRead, in topic: MessageIndex) -> MessageNumbers? {
        read.numberedHeads.map { MessageNumbers(topic: topic, heads: $0, epochs: epochs) }
    }

    /// Finds the start of a read that uses message numbers (see ``Bookmark``). Returns an empty page whose cursor is at
    /// that start, and how many messages to read.
    func start(
        of numbered: NumberedRead, _ read: TopicRead, in topic: MessageIndex, at now: WallTime
    ) -> (page: TopicPage, count: Int) {
        var page = TopicPage(reached: appendedThrough)
        guard let numbers = numbers(for: read, in: topic) else { return (page, 0) }
        switch numbered.start {
        case .oldest: page.cursor = numbers.cursor(at: 0)
        case .newest: page.cursor = numbers.cursor(at: appendedThrough)
        case .cursor(let cursor): page.cursor = numbers.withoutForgotten(cursor)
        case .number(let number): page.cursor = numbers.cursor(through: number, notAfter: appendedThrough)
        case .formerNumber(let number, let epoch, let current, let restart):
            guard keepsNumbers(of: epoch, before: current, in: read.topic, at: now) else { return (page, 0) }
            page.cursor = numbers.cursor(through: number, notAfter: restart)
        case .message(let receipt):
            page.number = numbers.number(of: receipt)
            return (page, 0)
        }
        page.number = numbers.number(at: appendedThrough)
        guard numbered.isBackward, read.messageLimit > 0 else { return (page, read.messageLimit) }
        let (first, count) = numbers.page(before: page.cursor, limits: PageLimits(read), at: now)
        page.cursor = first
        return (page, count)
    }

    /// Whether message numbers that this node assigned before a restart, in `epoch`, can still be converted to cursors.
    ///
    /// A crash can lose the end of the log, and the node then assigns the lost numbers again. To convert an old number,
    /// the node must therefore know where the log ended at the restart. It knows this only for the latest restart.
    ///
    /// The numbers also change at a restart if the log has removed one of the topic's old partitions from its indexes.
    private func keepsNumbers(of epoch: Epoch, before current: Origin, in name: TopicName, at now: WallTime) -> Bool {
        let earlier = epochs.lastTimes.keys.filter { $0.node == current.node && $0.epoch < current.epoch }
        guard earlier.max()?.epoch == epoch, let topic = registry.topic(name) else { return false }
        return epochs.forgotten.isEmpty || topic.created.wall > now - settings.epochMemory
    }
}
