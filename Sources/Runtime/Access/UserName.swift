import Foundation

/// Checks the names of users and groups in tokens.
package enum UserName {
    /// What is wrong with a user's name, phrased as the end of a sentence; nil if it is valid.
    package static func flaw(in name: String) -> String? {
        // Names that start with `$` are reserved for the node's internal publishers.
        if name.utf8.first == UInt8(ascii: "$") { return "begins with $, which is reserved for the system" }
        return isComposed(name) ? nil : "is not in Unicode's normal form C"
    }

    /// Whether a name is in Unicode's normal form C (UAX #15).
    ///
    /// Swift considers two spellings of the same text equal: "Kim" can also be written with a kelvin sign. An identity
    /// provider may treat the two as different users. Only one spelling is accepted, so that nobody gets the rights of
    /// another user.
    static func isComposed(_ name: String) -> Bool {
        name.utf8.allSatisfy { $0 < 0x80 } || name.precomposedStringWithCanonicalMapping.utf8.elementsEqual(name.utf8)
    }
}
