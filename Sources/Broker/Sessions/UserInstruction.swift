import Model

/// An instruction to the connections of a user on all nodes, for example to subscribe or to disconnect.
///
/// Instructions are not stored. An unreachable node gets only those that may revoke access, when it returns.
package struct UserInstruction: Sendable {
    package let user: String
    /// The name of a client protocol. Only connections that use this protocol get the instruction.
    package let dialect: String
    /// The encoded instruction. Its format depends on the client protocol (``dialect``).
    package let payload: [UInt8]
    /// Whether the instruction may take access away. Other instructions are not kept for unreachable nodes, because a
    /// late grant could undo a revocation. This flag is not sent to other nodes.
    package let mayRevoke: Bool
    /// Whether every event loop of this node gets the instruction directly, not from loop 0. This flag is not sent to
    /// other nodes.
    package var isSentToEachLoop = false

    /// The maximum size of the user's name and the payload together, in bytes.
    package static let byteLimit = 65_536

    package init(user: String, dialect: String, payload: [UInt8], mayRevoke: Bool = true) {
        self.user = user
        self.dialect = dialect
        self.payload = payload
        self.mayRevoke = mayRevoke
    }

    func encode(into writer: inout ByteWriter) {
        writer.string(user)
        writer.string(dialect)
        writer.lengthPrefixed(payload)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        self.init(user: try reader.string(), dialect: try reader.string(), payload: Array(try reader.lengthPrefixed()))
    }
}
