/// Chooses the generation number of a dead-letter topic. A generation number tells a re-created topic from deleted
/// topics of the same name.
///
/// The number is derived from the generation of the source topic, where the dead letters come from. Normally the two
/// are equal, for example both 3. If an admin deletes only the dead-letter topic, its replacement needs a new number.
/// It cannot take 4, which is reserved for the day the source is re-created. Instead, it takes a number from a block of
/// spare numbers that belongs to source generation 3.
///
/// With this scheme, dead letters from different source generations never share a number, even if the nodes cannot
/// reach each other.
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

    /// Returns the newest generation of the source topic that can have sent messages to a dead-letter topic with the
    /// given `generation`.
    static func source(of generation: UInt32) -> UInt32 {
        spares.contains(generation) ? (generation - spares.lowerBound) / blockSize : generation
    }
}
