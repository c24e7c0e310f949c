import Model

/// The work that remains in one pass over the records that a ``Log`` keeps in memory.
package struct DefragmentationPass: Sendable {
    fileprivate var hasVisitedCache = false
    fileprivate var topics = MessageIndexes.Walk()

    package init() {}
}

extension Log {
    /// The approximate number of topics and messages that one step visits.
    private static let defragmentationStep = 2_048

    /// Replaces the next records in memory with their copies. Returns false when the pass is complete.
    ///
    /// - Parameter duplicate: must return an equal record.
    package mutating func defragment(_ pass: inout DefragmentationPass, using duplicate: (Record) -> Record) -> Bool {
        guard exchange(&pass.hasVisitedCache, with: true) else {
            cache.replaceRecords(using: duplicate)
            return true
        }
        var work = 0
        while work < Self.defragmentationStep {
            guard let key = topics.nextKey(in: &pass.topics) else { return false }
            work += 1
            if topics.hasRing(key) { work += topics[key]?.replaceRecordsInRing(using: duplicate) ?? 0 }
        }
        return true
    }
}
