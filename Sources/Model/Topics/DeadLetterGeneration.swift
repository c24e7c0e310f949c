/// Chooses the generation number of a dead-letter topic. If a topic is deleted and created again, this number
/// distinguishes the new topic from the old one.
///
/// The *source* is the topic that the dead letters come from. Normally the dead-letter topic has the same generation as
/// its source, for example 3. Suppose that an admin deletes only the dead-letter topic. Its replacement needs a new
/// number, but 4 is reserved for the next generation of the source. So each generation of the source has a block of
/// spare numbers, and the replacement takes one of those.
///
/// As a result, dead letters from different generations of the source never share a number, even if the nodes cannot
/// reach each other.
package enum DeadLetterGeneration {
    private static let spares: Range<UInt32> = (1 << 30)..<(1 << 31)
    private static let blockSize: UInt32 = 1_024

    /// Returns the generation for a new dead-letter topic.
    ///
    /// - Parameters:
    ///   - source: the generation of the source topic.
    ///   - lowest: the lowest generation that the dead-letter topic can have. All lower ones are deleted.
    ///   - startsSpares: whether the dead-letter topic may start to use spare numbers (see ``DeadLetterGeneration``).
    ///     Pass false while any live node runs an older build. That node could later pick a spare number that is
    ///     reserved for another generation of the source topic.
    package static func next(forSource source: UInt32, lowest: UInt32, startsSpares: Bool) -> UInt32 {
        if lowest < spares.lowerBound, source < spares.lowerBound, lowest <= source || !startsSpares {
            return max(lowest, source)
        }
        let block = min(UInt64(spares.lowerBound) + UInt64(source) * UInt64(blockSize), UInt64(spares.upperBound))
        return max(lowest, source, UInt32(block))
    }

    /// Takes the generation of a dead-letter topic. Returns the newest generation of the source topic that the dead
    /// letters can come from.
    static func source(of generation: UInt32) -> UInt32 {
        spares.contains(generation) ? (generation - spares.lowerBound) / blockSize : generation
    }
}
