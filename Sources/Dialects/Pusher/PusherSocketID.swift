import Model

/// The id of a connection: two decimal numbers with a dot between them.
///
/// A publisher can pass a socket id with an event. The connection with that id then does not receive the event. The two
/// numbers encode the connection's session id, so any node can identify the session without a lookup.
package struct PusherSocketID: Equatable, Sendable {
    package let text: String
    /// The session that this socket id stands for; nil if the two numbers do not form a valid session id.
    package let session: SessionName?

    package init(_ session: SessionName) {
        text = "\(session.prefix).\(session.number)"
        self.session = session
    }

    package init(_ text: String) throws(PusherError) {
        let parts = text.utf8.split(separator: UInt8(ascii: "."), maxSplits: 1, omittingEmptySubsequences: false)
        let digits = UInt8(ascii: "0")...UInt8(ascii: "9")
        guard parts.count == 2, parts.allSatisfy({ !$0.isEmpty && $0.allSatisfy(digits.contains) }) else {
            throw .invalid("\"socket_id\" must be two numbers with a dot between them, such as \"123.456\"")
        }
        self.text = text
        let numbers = parts.compactMap { UInt64(Substring($0)) }
        let isPossible = numbers.count == 2 && SessionName.prefixes.contains(numbers[0])
        session = isPossible ? SessionName(prefix: numbers[0], number: numbers[1]) : nil
    }
}
