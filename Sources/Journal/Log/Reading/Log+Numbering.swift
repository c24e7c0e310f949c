import Model

extension Log {
    /// Returns a converter between the topic's message numbers and cursors. Returns nil if `read` does not use message
    /// numbers.
    func numbers(for read: TopicRead, in topic: MessageIndex) -> MessageNumbers? {
        read.numberedHeads.map { MessageNumbers(topic: topic, heads: $0, epochs: epochs) }
    }

    /// Finds the starting point of a read that uses message numbers (see ``Bookmark``).
    ///
    /// - Returns: an empty page with its cursor set to the starting point, and the number of messages to read.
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

    /// Whether message numbers from before a restart are still valid. `epoch` identifies the process that assigned
    /// them.
    ///
    /// Two conditions must hold:
    ///
    /// - The node has restarted only once since it assigned the numbers. A crash can lose the last messages of the log,
    ///   and new messages then reuse their numbers. To tell old numbers from reused ones, the node must know where the
    ///   log ended at the restart, and it knows that only for the latest restart.
    /// - The log's indexes certainly still contain all of the topic's partitions. This matters because removing a
    ///   partition changes the numbers at the next restart. No partition can be missing if the log has never removed an
    ///   epoch, or if the topic is younger than `epochMemory`.
    private func keepsNumbers(of epoch: Epoch, before current: Origin, in name: TopicName, at now: WallTime) -> Bool {
        let earlier = epochs.lastTimes.keys.filter { $0.node == current.node && $0.epoch < current.epoch }
        guard earlier.max()?.epoch == epoch, let topic = registry.topic(name) else { return false }
        return epochs.forgotten.isEmpty || topic.created.wall > now - settings.epochMemory
    }
}
