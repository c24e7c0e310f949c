import Model

/// Moves a read past expired and hidden entries, within the budget of one step.
///
/// It remembers what it has skipped. If the read has to start again (see ``IndexVersion``), it jumps over these entries
/// for free. So the read ends even if its topic changes during every pause.
struct EntrySkipper {
    private(set) var budget: SkipBudget
    private(set) var skipped: SkippedEntries
    private let isRestart: Bool

    /// - Parameters:
    ///   - skipped: what the earlier steps of the read have skipped.
    ///   - isRestart: whether the read starts again with this step.
    init(budget: SkipBudget, skipped: SkippedEntries, isRestart: Bool) {
        (self.budget, self.skipped, self.isRestart) = (budget, skipped, isRestart)
    }

    /// Skips expired and hidden entries until the budget runs out. Stops at a damaged entry, which the reader must
    /// report.
    ///
    /// - Parameters:
    ///   - backward: whether to begin at the end of `range`, instead of at its start.
    ///   - hidden: the flag that hides an entry from this reader.
    /// - Returns: the skipped entries.
    mutating func skip(
        _ range: Range<Int>, of entries: PartitionIndex, backward: Bool,
        hiding hidden: Entry.Flags = .hiddenFromHistory, at now: WallTime
    ) -> Range<Int> {
        var rest = range
        while let index = backward ? rest.last : rest.first {
            let entry = entries[index]
            let known = skipped.next(from: entry.sequence, backward: backward, in: entries.partition)
                .map(entries.indices(ofSequences:))
            var count = 0
            if let known, known.contains(index) {
                count = known.clamped(to: rest).count
            } else if entry.isSkipped(hiding: hidden, at: now), !budget.isExhausted {
                let unknown = known.map { backward ? $0.upperBound..<Int.max : 0..<$0.lowerBound } ?? rest
                var run = entries.skipUnshown(
                    in: rest.clamped(to: unknown), backward: backward, hiding: hidden, at: now, budget: &budget)
                if run.isEmpty {
                    run = index..<index + 1
                    budget.spend()
                }
                skipped.insert(entries.sequences(of: run), in: entries.partition)
                count = run.count
            }
            if count == 0 { break }
            rest = backward ? rest.dropLast(count) : rest.dropFirst(count)
        }
        return backward ? rest.upperBound..<range.upperBound : range.lowerBound..<rest.lowerBound
    }

    /// Counts an entry that the reader passes by itself. A damaged entry is free after a restart, because every attempt
    /// must report it again.
    mutating func count(_ entry: Entry) {
        if !isRestart || !entry.flags.contains(.damaged) { budget.spend() }
    }

    mutating func spend(_ units: Int) { budget.spend(units) }

    /// Records that the reader has skipped these local sequence numbers in all partitions.
    mutating func markSkipped(_ sequences: Range<UInt64>) { skipped.insert(sequences, in: nil) }
}

/// The local sequence numbers of the entries that a read has skipped.
///
/// An expired message or an old version of a row never comes back, so the ranges stay true until a repair adds entries.
/// A hidden copy does become visible when the message's first copy is dropped or damaged. The read then treats the
/// message as dropped.
struct SkippedEntries: Sendable {
    /// The key nil is for readers that go through all partitions together.
    private var sets: [Partition?: RangeSet<UInt64>] = [:]

    fileprivate mutating func insert(_ sequences: Range<UInt64>, in partition: Partition?) {
        sets[partition, default: RangeSet()].insert(contentsOf: sequences)
    }

    /// The range that contains `sequence`, or else the nearest one in the given direction.
    func next(from sequence: UInt64, backward: Bool, in partition: Partition?) -> Range<UInt64>? {
        guard let ranges = sets[partition]?.ranges else { return nil }
        var (low, high) = (0, ranges.count)
        while low < high {
            let middle = (low + high) / 2
            let isLater = backward ? ranges[middle].lowerBound > sequence : ranges[middle].upperBound > sequence
            if isLater { high = middle } else { low = middle + 1 }
        }
        let index = backward ? low - 1 : low
        return ranges.indices.contains(index) ? ranges[index] : nil
    }
}

extension Entry {
    fileprivate func isSkipped(hiding hidden: Flags, at now: WallTime) -> Bool {
        !flags.contains(.damaged) && (isExpired(at: now) || flags.contains(hidden))
    }
}

extension PartitionIndex {
    fileprivate func indices(ofSequences sequences: Range<UInt64>) -> Range<Int> {
        firstIndex { $0.sequence >= sequences.lowerBound }..<firstIndex { $0.sequence >= sequences.upperBound }
    }

    /// The local sequence numbers of a run of entries. The range begins just after the previous entry, so that the
    /// ranges of adjacent runs merge.
    fileprivate func sequences(of run: Range<Int>) -> Range<UInt64> {
        let start = run.lowerBound > 0 ? self[run.lowerBound - 1].sequence + 1 : 0
        let end = self[run.upperBound - 1].sequence + 1
        // A forged index file can have its entries in any order.
        return min(start, end)..<end
    }
}
