/// Numbers the generations of a dead-letter topic, so that each number tells which generation of the source topic the
/// letters come from. Nodes that are cut off from each other then never use one number for two different sources.
///
/// A dead-letter topic normally has the generation of its source. If an admin deletes only the dead-letter topic, that
/// number is used up, and the next one belongs to the source's successor. So each generation of the source also has a
/// block of spare numbers.
package enum DeadLetterGeneration {
    private static let spares: Range<UInt32> = (1 << 30)..<(1 << 31)
    private static let blockSize: UInt32 = 1_024

    /// The generation of a new dead-letter topic.
    ///
    /// - Parameters:
    ///   - source: the generation of the source topic.
    ///   - lowest: the lowest generation of the dead-letter topic that is not deleted.
    ///   - startsSpares: false while an older node is alive, which would continue in the wrong block.
    package static func next(forSource source: UInt32, lowest: UInt32, startsSpares: Bool) -> UInt32 {
        if lowest < spares.lowerBound, source < spares.lowerBound, lowest <= source || !startsSpares {
            return max(lowest, source)
        }
        let block = min(UInt64(spares.lowerBound) + UInt64(source) * UInt64(blockSize), UInt64(spares.upperBound))
        return max(lowest, source, UInt32(block))
    }

    /// The newest generation of the source topic whose letters a dead-letter topic of this generation can hold.
    static func source(of generation: UInt32) -> UInt32 {
        spares.contains(generation) ? (generation - spares.lowerBound) / blockSize : generation
    }
}
