/// A secret random number that the log writes into the header of every batch.
///
/// After damaged bytes, a reader searches the file for the next batch header. This search also passes over the payloads
/// of messages, and a client can publish a payload that looks like a batch. But the client does not know the salt, so
/// the reader can tell the forged header from a real one. SQLite's write-ahead log has salts in its frame headers too.
///
/// Older builds write the number of records in this field, and never read it. So both can read each other's files.
package struct BatchSalt: Equatable, Sendable {
    /// This bit is set in every salt, and never in a number of records.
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
