import Model

extension Log {
    /// The numbers of a topic's messages; nil if the read does not ask for them.
    func numbers(for read: TopicRead, in topic: MessageIndex) -> MessageNumbers? {
        read.numberedHeads.map { MessageNumbers(topic: topic, heads: $0, epochs: epochs) }
    }

    /// Finds where a numbered read starts. Returns an empty page at that position, and the number of messages to read.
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

    /// Whether the log can still convert the numbers that an earlier run of this node assigned.
    ///
    /// A crash can lose the end of the log, and the next run then reuses those numbers. The node knows where the
    /// previous run's log ended, but not where the logs of older runs ended. Numbers also shift at a restart if the log
    /// has forgotten one of the topic's partitions.
    private func keepsNumbers(of epoch: Epoch, before current: Origin, in name: TopicName, at now: WallTime) -> Bool {
        let earlier = epochs.lastTimes.keys.filter { $0.node == current.node && $0.epoch < current.epoch }
        guard earlier.max()?.epoch == epoch, let topic = registry.topic(name) else { return false }
        return epochs.forgotten.isEmpty || topic.created.wall > now - settings.epochMemory
    }
}
