extension [Sequenced] {
    /// Returns the index after the last record of the burst that begins at `start`.
    ///
    /// A *burst* is a series of consecutive messages in one partition, typically from a busy publisher. Positions,
    /// offsets and times ascend within a burst, so the last message has the highest values. Only the first message may
    /// have an id, a time to live or a table row. A burst can consist of a single record of any kind.
    package func endOfBurst(from start: Int) -> Int {
        var end = start + 1
        while end < count, self[end].record.continuesBurst(of: self[end - 1].record) { end += 1 }
        return end
    }
}

extension Record {
    /// Whether this record can follow `previous` in a burst. See `endOfBurst(from:)`.
    @inline(__always)
    package func continuesBurst(of previous: Record) -> Bool {
        guard slot == previous.slot, origin == previous.origin, seen == previous.seen, time >= previous.time,
            previous.position == 0 ? position == 0 : position > previous.position,
            let message, let earlier = previous.message
        else { return false }
        return message.offset > earlier.offset && message.generation == earlier.generation && message.isPlain
            && message.topic == earlier.topic
    }
}
