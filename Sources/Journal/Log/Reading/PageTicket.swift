import Model

/// A page of messages that are selected but not read yet. The messages can be read on any thread, even while the log is
/// in use.
package struct PageTicket: Sendable {
    /// The page without its messages.
    let page: TopicPage
    let items: [RecordReader.Item]
    /// How much of its ``SkipBudget`` this step of the read has used. If the step has paused while it applied the
    /// retention, this is the number of dropped messages. Otherwise drops are not included.
    package let skipCount: Int
    /// Set if the read has paused. In that case, do not perform the ticket. Do other work, and then pass this value to
    /// ``Log/prepareRead(_:at:resuming:)``.
    package var pause: Pause?

    /// Where a paused read continues.
    package struct Pause: Sendable {
        /// Nil until the read has applied the retention for the first time.
        var progress: ReadProgress?
        var skipped = SkippedEntries()
        /// The last local sequence number when the read paused.
        var appendedThrough: UInt64
        /// The topic's ``MessageIndex/restoreCount`` when the read paused.
        var restoreCount = 0
        /// See ``RecordReader/init(log:ring:defersDiskReads:items:)``.
        let defersDiskReads: Bool
    }

    /// Whether at least one message must be read from disk because it is not in memory.
    package var needsDisk: Bool { items.contains { if case .frame = $0 { true } else { false } } }

    /// Reads the messages. Returns nil if a message is damaged, or if compaction has moved or deleted it. In that case,
    /// retry with ``Log/prepareRetry(_:at:)``, which can tell these causes apart.
    package func perform(on storage: any Storage) throws(StorageError) -> TopicPage? {
        var (page, window) = (page, FrameWindow())
        page.messages.reserveCapacity(items.count)
        for index in items.indices {
            switch items[index] {
            case .record(let record): page.messages.append(record)
            case .frame(let frame):
                do {
                    let record = try window.record(at: frame, in: storage, remaining: items[index...])
                    guard let record else { return nil }
                    page.messages.append(record)
                } catch StorageError.missing {
                    return nil
                }
            }
        }
        return page
    }
}
