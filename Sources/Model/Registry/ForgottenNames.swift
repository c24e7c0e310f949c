/// The first 96 bits of the SHA-256 hash of a topic's name. When the names of deleted topics are purged, only these
/// fingerprints remain.
///
/// The hash is long enough that two names never collide by accident, and that nobody can construct a name with a given
/// fingerprint.
package struct TopicFingerprint: Hashable, Comparable, Sendable {
    package let high: UInt64
    package let low: UInt32

    package init(high: UInt64, low: UInt32) {
        self.high = high
        self.low = low
    }

    package init(_ name: TopicName) {
        let hash = sha256(Array(name.text.utf8))
        self.init(
            high: hash[..<8].reduce(0) { $0 << 8 | UInt64($1) }, low: hash[8..<12].reduce(0) { $0 << 8 | UInt32($1) })
    }

    package static func < (left: Self, right: Self) -> Bool { (left.high, left.low) < (right.high, right.low) }
}

/// A metadata record for a purge: the operation that makes all nodes forget the names of deleted topics.
package enum PurgeRecord: Hashable, Sendable {
    /// The purge has begun. From now on, nodes keep only a hash of each deleted topic's name, whether the topic was
    /// deleted before or after this record.
    case begun
    /// The fingerprint of a deleted topic's name, and the last generation that was deleted. Only snapshots and
    /// checkpoints contain this record.
    case forgotten(TopicFingerprint, generation: UInt32)
}

/// A compact record of the deleted topics whose names were purged. For each topic, it keeps 16 bytes: a hash of the
/// name (the *fingerprint*), and the topic's last generation number. A topic gets a new generation number each time it
/// is created.
struct ForgottenNames: Equatable, Sendable {
    fileprivate struct Item: Equatable, Sendable {
        let high: UInt64
        let low: UInt32
        var ended: UInt32

        var fingerprint: TopicFingerprint { TopicFingerprint(high: high, low: low) }
    }

    /// The items, divided into buckets by the first 10 bits of their fingerprints. Each bucket is sorted and short, so
    /// insertions are cheap.
    private var buckets: [[Item]] = Array(repeating: [], count: bucketCount)
    private static let bucketCount = 1_024
    private(set) var count = 0
    /// The topic names that this node still knows, by fingerprint (hash). A peer that has purged a name can send only
    /// its fingerprint. This table turns the fingerprint back into the name.
    private var known: [TopicFingerprint: TopicName] = [:]

    /// Returns the generation that the topic had when it was last deleted, or 0 if the fingerprint is not in this set.
    func ended(_ fingerprint: TopicFingerprint) -> UInt32 {
        let bucket = Self.bucket(of: fingerprint)
        let index = position(of: fingerprint, in: bucket)
        guard index < buckets[bucket].count, buckets[bucket][index].fingerprint == fingerprint else { return 0 }
        return buckets[bucket][index].ended
    }

    /// Looks up a topic name by its fingerprint (a short hash); nil if the registry does not have the name.
    func name(_ fingerprint: TopicFingerprint) -> TopicName? { known[fingerprint] }

    /// Replaces a name by its fingerprint.
    mutating func forget(_ name: TopicName, ended: UInt32) {
        let fingerprint = TopicFingerprint(name)
        known[fingerprint] = nil
        insert(fingerprint, ended: ended)
    }

    /// Adds a deleted topic by its fingerprint, without needing its name.
    mutating func insert(_ fingerprint: TopicFingerprint, ended: UInt32) {
        guard ended > 0 else { return }
        let bucket = Self.bucket(of: fingerprint)
        let index = position(of: fingerprint, in: bucket)
        if index < buckets[bucket].count, buckets[bucket][index].fingerprint == fingerprint {
            buckets[bucket][index].ended = max(buckets[bucket][index].ended, ended)
            return
        }
        // Grow a full array by only an eighth, to save memory. Swift would double its capacity.
        if buckets[bucket].count == buckets[bucket].capacity {
            buckets[bucket].reserveCapacity(buckets[bucket].count + buckets[bucket].count / 8 + 2)
        }
        buckets[bucket].insert(Item(high: fingerprint.high, low: fingerprint.low, ended: ended), at: index)
        count += 1
    }

    /// Records that a name is in use. If it was forgotten, removes it from the forgotten names.
    mutating func learn(_ name: TopicName) {
        let fingerprint = TopicFingerprint(name)
        known[fingerprint] = name
        let bucket = Self.bucket(of: fingerprint)
        let index = position(of: fingerprint, in: bucket)
        guard index < buckets[bucket].count, buckets[bucket][index].fingerprint == fingerprint else { return }
        buckets[bucket].remove(at: index)
        count -= 1
    }

    var records: ForgottenTopics { ForgottenTopics(items: buckets.joined().makeIterator()) }

    private static func bucket(of fingerprint: TopicFingerprint) -> Int { Int(fingerprint.high >> 54) }

    /// The index of a fingerprint in its bucket, or the index at which to insert it.
    private func position(of fingerprint: TopicFingerprint, in bucket: Int) -> Int {
        var (low, high) = (0, buckets[bucket].count)
        while low < high {
            let middle = (low + high) / 2
            if buckets[bucket][middle].fingerprint < fingerprint { low = middle + 1 } else { high = middle }
        }
        return low
    }
}

/// A ``PurgeRecord`` for each forgotten name, sorted by fingerprint. The records are created on demand.
package struct ForgottenTopics: Sequence, IteratorProtocol {
    fileprivate var items: FlattenSequence<[[ForgottenNames.Item]]>.Iterator

    package mutating func next() -> PurgeRecord? {
        items.next().map { PurgeRecord.forgotten($0.fingerprint, generation: $0.ended) }
    }
}
