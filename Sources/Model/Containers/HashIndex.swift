/// A hash table that maps hashes to positions in a separate array of elements.
///
/// The table stores no keys, because the elements contain their own. It needs 10 to 20 bytes per element, much less
/// than a dictionary. It uses linear probing, so the hashes must be evenly distributed.
@usableFromInline
package struct HashIndex: Sendable {
    @usableFromInline
    struct Bucket: Sendable {
        @usableFromInline var hash: UInt32 = 0
        @usableFromInline var position = UInt32.max

        @inlinable var isEmpty: Bool { position == .max }
    }

    private static let minimumSize = 8

    /// The number of buckets is a power of two. At most 80 % of them are in use, so every search ends at an empty one.
    @usableFromInline var buckets = [Bucket](repeating: Bucket(), count: minimumSize)
    /// The number of elements.
    package private(set) var count = 0

    @usableFromInline package init() {}

    /// Returns the position of the element that has this hash and satisfies `isMatch`; nil if there is none.
    @inlinable package func position(hash: UInt32, where isMatch: (Int) -> Bool) -> Int? {
        bucket(hash: hash, where: isMatch).map { Int(buckets[$0].position) }
    }

    /// Adds the position of an element that is not in the index yet.
    @usableFromInline package mutating func insert(_ position: Int, hash: UInt32) {
        count += 1
        if count * 5 > buckets.count * 4 { resize(to: buckets.count * 2) }
        store(Bucket(hash: hash, position: UInt32(position)))
    }

    /// Updates the position of an element that has moved.
    @usableFromInline package mutating func move(from old: Int, to new: Int, hash: UInt32) {
        if let index = bucket(hash: hash, where: { $0 == old }) { buckets[index].position = UInt32(new) }
    }

    /// Removes the position of an element.
    @usableFromInline package mutating func remove(_ position: Int, hash: UInt32) {
        guard var hole = bucket(hash: hash, where: { $0 == position }) else { return }
        // A search stops at the first empty bucket, so the new hole could hide entries that come after it. Move those
        // entries back to fill the hole (Knuth, The Art of Computer Programming, volume 3, §6.4, algorithm R).
        var index = wrapped(hole + 1)
        while !buckets[index].isEmpty {
            if wrapped(index - Int(buckets[index].hash)) >= wrapped(index - hole) {
                buckets[hole] = buckets[index]
                hole = index
            }
            index = wrapped(index + 1)
        }
        buckets[hole] = Bucket()
        count -= 1
        if buckets.count > Self.minimumSize, count * 5 < buckets.count { resize(to: buckets.count / 2) }
    }

    @inlinable func wrapped(_ index: Int) -> Int { index & (buckets.count - 1) }

    @inlinable func bucket(hash: UInt32, where isMatch: (Int) -> Bool) -> Int? {
        var index = wrapped(Int(hash))
        while !buckets[index].isEmpty {
            if buckets[index].hash == hash, isMatch(Int(buckets[index].position)) { return index }
            index = wrapped(index + 1)
        }
        return nil
    }

    private mutating func store(_ bucket: Bucket) {
        var index = wrapped(Int(bucket.hash))
        while !buckets[index].isEmpty { index = wrapped(index + 1) }
        buckets[index] = bucket
    }

    private mutating func resize(to size: Int) {
        let old = buckets
        buckets = [Bucket](repeating: Bucket(), count: size)
        for bucket in old where !bucket.isEmpty { store(bucket) }
    }
}
