/// The permanent id of a node: 8 random bytes, created together with its data directory.
///
/// The id belongs to the data directory and not to an address, so a node can move to another host. The text form is 16
/// hexadecimal digits.
package struct NodeID: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// The id's 8 bytes, most significant first. 0 is not a valid id.
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }

    /// Parses 16 hexadecimal digits. Returns nil for anything else.
    package init?(_ text: some StringProtocol) {
        guard text.utf8.count == 16, let value = UInt64(text, radix: 16) else { return nil }
        self.init(rawValue: value)
    }

    package var description: String { hexadecimal(rawValue, digits: 16) }

    package static func < (left: NodeID, right: NodeID) -> Bool { left.rawValue < right.rawValue }
}

/// Identifies one run of a node's process: 16 random bytes, created at each start and never stored.
package struct Boot: Hashable, Sendable, CustomStringConvertible {
    package let high: UInt64
    package let low: UInt64

    package init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    package var description: String { hexadecimal(high, digits: 16) + hexadecimal(low, digits: 16) }
}

/// Formats `value` as lower-case hexadecimal, padded with zeros to `digits`.
package func hexadecimal(_ value: UInt64, digits: Int) -> String {
    let text = String(value, radix: 16)
    return String(repeating: "0", count: max(0, digits - text.count)) + text
}
