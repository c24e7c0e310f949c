import Model

/// Encodes the generation of a responder's topic in the responder's presence entry.
///
/// The generation is stored in the entry's `user`, which no node needs for a responder. It cannot be stored in `state`,
/// because older nodes ignore a responder whose `state` holds more than an address.
enum ResponderGeneration {
    /// Distinguishes a generation from the user name that older nodes announce.
    private static let prefix = "\u{0}generation "

    static func encode(_ generation: UInt32) -> String { prefix + String(generation) }

    /// Returns nil if the entry comes from an older node.
    static func decode(_ entry: PresenceEntry) -> UInt32? {
        guard entry.user.hasPrefix(prefix) else { return nil }
        return UInt32(entry.user.dropFirst(prefix.count))
    }
}
