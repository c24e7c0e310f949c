/// A secret random number that the log writes into the header of every batch.
///
/// When a reader finds damaged bytes, it searches the file for the next batch header. This search also scans message
/// payloads, and a client can publish a payload that looks like a batch. But the client does not know the salt, so the
/// reader can tell the forged header from a real one. SQLite's write-ahead log has salts in its frame headers too.
///
/// Older builds write a record count in the same header field, but never read it. So old and new builds can read each
/// other's files.
package struct BatchSalt: Equatable, Sendable {
    /// This bit is set in every salt. Older builds store a record count in the same header field. A count never has
    /// this bit set, so a reader can tell the two apart.
    private static let marker: UInt32 = 1 << 31

    /// The value in a batch header.
    let field: UInt32

    /// Creates a salt from the lower 31 bits of a random number.
    package init(randomBits: UInt32) { field = randomBits | Self.marker }

    /// Reads the value in a batch header. Returns nil if the batch has no salt.
    init?(field: UInt32) {
        guard field & Self.marker != 0 else { return nil }
        self.field = field
    }
}
