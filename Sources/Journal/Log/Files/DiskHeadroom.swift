import Model

/// Decides when a disk is low on space. From then on, users get only a share of the rest (``DiskShares``).
///
/// The headroom is a part of the space that the log can use: its own files and the free space. Other files on the same
/// disk do not count, so a small log on a large, busy disk is not low on space.
package struct DiskHeadroom: Sendable {
    /// The smallest headroom in bytes, unless that is more than half of the space. It must hold the records that wait
    /// to be written when the shortage begins, and the node's own topics, such as `$audit`, which use no share.
    private static let minimumBytes = 1 << 30

    private let percent: Int
    /// Whether the free space was below the headroom at the last update.
    package private(set) var isLow = false

    /// - Parameter percent: the size of the headroom, from 1 to 100.
    package init(percent: Int) { self.percent = percent }

    /// Updates ``isLow``. A shortage ends only when the free space exceeds 110% of the headroom, so that it does not
    /// come and go with each compaction.
    package mutating func update(freeBytes: Int, logBytes: Int) {
        let space = freeBytes.addingWithSaturation(logBytes)
        let headroom = max(space - space / 100 * (100 - percent), min(Self.minimumBytes, space / 2))
        isLow = freeBytes <= headroom.addingWithSaturation(isLow ? headroom / 10 : 0)
    }
}
