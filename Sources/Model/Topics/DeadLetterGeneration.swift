/// Chooses the generation numbers of dead-letter topics. Each number identifies the generation of the source topic that
/// the dead letters come from. So even nodes that cannot reach each other never use the same number for two different
/// generations of the source.
///
/// A dead-letter topic normally has the same generation as its source, for example 3. If an admin deletes only the
/// dead-letter topic, 3 cannot be used again, and 4 is reserved for the source's next generation. For this case, each
/// generation of the source also has a block of spare numbers.
package enum DeadLetterGeneration {
    private static let spares: Range<UInt32> = (1 << 30)..<(1 << 31)
    private static let blockSize: UInt32 = 1_024

    /// The generation of a new dead-letter topic.
    ///
    /// - Parameters:
    ///   - source: the generation of the source topic.
    ///   - lowest: the lowest generation of the dead-letter topic that is not deleted.
    ///   - startsSpares: whether the topic may switch to the spare numbers. Pass false while a node with an older build
    ///     is alive, because that node would later choose numbers from the wrong block.
    package static func next(forSource source: UInt32, lowest: UInt32, startsSpares: Bool) -> UInt32 {
        if lowest < spares.lowerBound, source < spares.lowerBound, lowest <= source || !startsSpares {
            return max(lowest, source)
        }
        let block = min(UInt64(spares.lowerBound) + UInt64(source) * UInt64(blockSize), UInt64(spares.upperBound))
        return max(lowest, source, UInt32(block))
    }

    /// Given the generation of a dead-letter topic, returns the newest generation of the source topic that its messages
    /// can come from.
    static func source(of generation: UInt32) -> UInt32 {
        spares.contains(generation) ? (generation - spares.lowerBound) / blockSize : generation
    }
}
