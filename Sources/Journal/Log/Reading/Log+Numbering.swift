import Model

extension Log {
    /// Returns a value that converts the topic's message numbers to cursors and back. Returns nil if `read` does not
    /// use message numbers.
    func numbers(for read: TopicRead, in topic: MessageIndex) -> MessageNumbers? {
        read.numberedHeads.map { MessageNumbers(topic: topic, heads: $0, epochs: epochs) }
    }

    /// Finds where to start a read that uses message numbers (see ``Bookmark``). Does not read any messages.
    ///
    /// - Returns: `page` is empty, and its cursor says where to start. `count` says how many messages to read from
    ///   there. The result is nil if the budget runs out first.
    func start(
        of numbered: NumberedRead, _ read: TopicRead, in topic: MessageIndex, progress: inout ReadProgress,
        skipper: inout EntrySkipper
    ) -> (page: TopicPage, count: Int)? {
        let now = progress.now
        var page = TopicPage(reached: progress.reached)
        guard let numbers = numbers(for: read, in: topic) else { return (page, 0) }
        switch numbered.start {
        case .oldest: page.cursor = numbers.cursor(at: 0)
        case .newest: page.cursor = numbers.cursor(at: progress.reached)
        case .cursor(let cursor): page.cursor = numbers.withoutForgotten(cursor)
        case .number(let number): page.cursor = numbers.cursor(through: number, notAfter: progress.reached)
        case .formerNumber(let number, let epoch, let current, let restart):
            guard keepsNumbers(of: epoch, before: current, in: read.topic, at: now) else { return (page, 0) }
            page.cursor = numbers.cursor(through: number, notAfter: restart)
        case .message(let receipt):
            page.number = numbers.number(of: receipt)
            return (page, 0)
        }
        page.number = numbers.number(at: progress.reached)
        guard numbered.isBackward, read.messageLimit > 0 else { return (page, read.messageLimit) }
        var search = progress.search ?? BackwardSearch(cursor: page.cursor)
        let first = numbers.startOfPage(&search, limits: &progress.limits, at: now, skipper: &skipper)
        progress.search = search
        guard let first else { return nil }
        page.cursor = first
        return (page, search.count)
    }

    /// Whether the message numbers (see ``Bookmark``) that an earlier process of this node gave out are still valid.
    /// `epoch` identifies that process.
    ///
    /// The numbers are valid if both of these are true:
    ///
    /// - The node has restarted only once since that process ran. A crash can lose the last messages, and new messages
    ///   then reuse their numbers. To detect the reuse, the node must know where the log ended at the restart. It
    ///   remembers only the latest restart.
    /// - The log still knows all of the topic's partitions. At each restart, the node computes the numbers from the
    ///   partitions, so a forgotten partition would change the numbers. No partition is missing if the log has never
    ///   forgotten an epoch, or if the topic is younger than `epochMemory`.
    private func keepsNumbers(of epoch: Epoch, before current: Origin, in name: TopicName, at now: WallTime) -> Bool {
        let earlier = epochs.lastTimes.keys.filter { $0.node == current.node && $0.epoch < current.epoch }
        guard earlier.max()?.epoch == epoch, let topic = registry.topic(name) else { return false }
        return epochs.forgotten.isEmpty || topic.created.wall > now - settings.epochMemory
    }
}
