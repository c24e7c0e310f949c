import Model

/// Collects what a compaction needs from every topic: the last offsets for the checkpoint, and the topics with messages
/// in the segment to rewrite.
///
/// It takes many short steps, and the log may change between them. At the end, it looks again at the topics that have
/// changed. So the heads of the disk topics are current at that moment. The segment is chosen at the start.
struct TopicInventory: Sendable {
    /// The segment to rewrite; nil for none.
    let segment: UInt32?
    private var headSearch = MessageIndexes.Search()
    private var heads = PagedArray<Checkpoint.Head>()
    private var segmentSearch = MessageIndexes.Search()
    private var topicsInSegment: [TopicGeneration] = []

    /// Only one inventory may exist at a time. End it with ``finish(in:registry:)`` or ``cancel(in:)``.
    init(of topics: inout MessageIndexes, segment: UInt32?) {
        self.segment = segment
        topics.startTrackingChanges()
    }

    /// Visits the next few topics. Returns false if none was left.
    mutating func advance(in topics: MessageIndexes, registry: Registry) -> Bool {
        if topics.appendHeads(continuing: &headSearch, in: registry, to: &heads) { return true }
        guard let segment,
            let found = topics.candidates(inSegments: [segment], continuing: &segmentSearch, where: { _ in true })
        else { return false }
        topicsInSegment += found
        return true
    }

    /// Performs the remaining steps without a break.
    ///
    /// - Returns: the heads of all disk topics, and each topic that may have a message in the segment.
    consuming func finish(
        in topics: inout MessageIndexes, registry: Registry
    ) -> (heads: PartitionHeads, topicsInSegment: [TopicGeneration]) {
        while advance(in: topics, registry: registry) {}
        let changed = topics.stopTrackingChanges()
        var current = PagedArray<Checkpoint.Head>()
        for key in changed { topics[key]?.appendHeads(of: key, in: registry, to: &current) }
        return (
            PartitionHeads(earlier: heads, changed: changed, current: current),
            topicsInSegment.filter { !changed.contains($0) } + changed
        )
    }

    consuming func cancel(in topics: inout MessageIndexes) { _ = topics.stopTrackingChanges() }
}

/// The last offsets of all partitions, grouped by topic. The thread that writes the checkpoint filters out the offsets
/// that changed during the inventory.
struct PartitionHeads: Sendable {
    fileprivate var earlier = PagedArray<Checkpoint.Head>()
    /// The topics whose heads in `earlier` are replaced by those in `current`.
    fileprivate var changed: Set<TopicGeneration> = []
    fileprivate var current = PagedArray<Checkpoint.Head>()

    static let none = PartitionHeads()

    var all: some Sequence<Checkpoint.Head> {
        let unchanged = earlier.lazy.filter { [changed] head in
            changed.isEmpty
                || !changed.contains(TopicGeneration(name: head.topic, generation: head.partition.generation))
        }
        return [AnySequence(unchanged), AnySequence(current)].joined()
    }
}
