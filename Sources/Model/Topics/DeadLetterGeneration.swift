/// Chooses the generation number of a dead-letter topic. A topic gets a new generation each time it is deleted and
/// created again.
///
/// The *source* is the topic that the dead letters come from. Normally the dead-letter topic has the same generation as
/// its source, for example 3. Suppose that an admin deletes only the dead-letter topic. The next dead-letter topic
/// needs a new number. It cannot take 4, which will be needed when the source reaches generation 4. So it takes a spare
/// number. Each generation of the source has its own block of spare numbers.
///
/// As a result, two generations of the source never use the same dead-letter generation, even if the nodes cannot reach
/// each other.
package enum DeadLetterGeneration {
    private static let spares: Range<UInt32> = (1 << 30)..<(1 << 31)
    private static let blockSize: UInt32 = 1_024

    /// Returns the generation for a new dead-letter topic.
    ///
    /// - Parameters:
    ///   - source: the generation of the topic that the dead letters come from.
    ///   - lowest: the lowest generation that the dead-letter topic can have. All lower ones are deleted.
    ///   - startsSpares: whether the dead-letter topic may switch to the spare generation numbers that
    ///     ``DeadLetterGeneration`` describes. Pass false while any live node runs an older build. Older builds do not
    ///     know which spare numbers are reserved, and could later pick a wrong one.
    package static func next(forSource source: UInt32, lowest: UInt32, startsSpares: Bool) -> UInt32 {
        if lowest < spares.lowerBound, source < spares.lowerBound, lowest <= source || !startsSpares {
            return max(lowest, source)
        }
        let block = min(UInt64(spares.lowerBound) + UInt64(source) * UInt64(blockSize), UInt64(spares.upperBound))
        return max(lowest, source, UInt32(block))
    }

    /// Whether a generation is a spare number of a dead-letter topic.
    static func isSpare(_ generation: UInt32, of name: TopicName) -> Bool {
        spares.contains(generation) && name.deadLetterSource != nil
    }

    /// Returns the newest generation of the source topic whose messages can be in a dead-letter topic.
    ///
    /// - Parameter generation: the generation of the dead-letter topic.
    static func source(of generation: UInt32) -> UInt32 {
        spares.contains(generation) ? (generation - spares.lowerBound) / blockSize : generation
    }
}
