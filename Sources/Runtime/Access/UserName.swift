import Model

/// Checks the names of users and groups in tokens.
package enum UserName {
    /// Returns what is wrong with a user name, or nil if the name is valid. The result is a phrase for an error
    /// message, such as "is not in Unicode's normal form C".
    package static func flaw(in name: String) -> String? {
        // Names that start with `$` are reserved for the node's internal publishers.
        if name.utf8.first == UInt8(ascii: "$") { return "begins with $, which is reserved for the system" }
        return isComposed(name) ? nil : "is not in Unicode's normal form C"
    }

    /// Like ``flaw(in:)``, for the first invalid name of a user group. The group `$pusher`, for example, would give its
    /// members the rights of the Pusher apps.
    package static func flaw(inGroups groups: [String]) -> String? { groups.lazy.compactMap(flaw(in:)).first }

    /// Whether a name is in Unicode's normal form C (UAX #15).
    ///
    /// Unicode can encode the same text in several ways. For example, the K in "Kim" can also be the kelvin sign
    /// (U+212A). Swift considers the two spellings equal, but an identity provider may treat them as different users.
    /// Only one spelling is accepted, so that nobody can get the rights of another user.
    static func isComposed(_ name: String) -> Bool { name.isComposed }
}
