import Model

/// An instruction to the connections of a user on all nodes, for example to subscribe or to disconnect.
///
/// Instructions are not stored. A node that is unreachable does not get them.
package struct UserInstruction: Sendable {
    package let user: String
    /// Only connections whose protocol has this name get the instruction.
    package let dialect: String
    /// What to do, in a format that the protocol defines.
    package let payload: [UInt8]

    /// The maximum size of the user's name and the payload together, in bytes.
    package static let byteLimit = 65_536

    package init(user: String, dialect: String, payload: [UInt8]) {
        self.user = user
        self.dialect = dialect
        self.payload = payload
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

extension Shard {
    func instruct(
        _ instruction: UserInstruction, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let (connection, principal) = (sessions[sessionIndex].connection, sessions[sessionIndex].principal)
        // An instruction can subscribe a user to any topic. The sender must therefore be an admin whose token is not
        // restricted to certain topics by a `topics` claim.
        guard access.isAdmin(principal), principal.narrowing == nil else {
            return turn.refuse(.permissionDenied(action: "manage", topic: "#"), connection, reference)
        }
        let size = instruction.user.utf8.count + instruction.payload.count
        guard size <= UserInstruction.byteLimit else {
            let reason = "the request has \(size) bytes; it may have at most \(UserInstruction.byteLimit)"
            return turn.refuse(.invalidMessage(reason), connection, reference)
        }
        sendToAllLoops(.instruction(instruction), &turn)
        sessions[sessionIndex].deferReply()
        instructions.append(connection, reference, &turn)
    }

    /// Handles the result of a `.confirmSending` effect.
    package func sendingConfirmed(into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        instructions.answerOldest(&sessions, &turn)
    }

    func distribute(_ instruction: UserInstruction, _ turn: inout Turn) {
        forwardToOtherLoops(.instruction(instruction), &turn)
        for index in sessions.sessions(of: instruction.user, upTo: sessions.count(of: instruction.user))
        where sessions[index].dialect == instruction.dialect && sessions[index].root == nil {
            turn.emit(.notify(sessions[index].connection, .instruction(instruction.payload)))
        }
    }

    /// Sends a message to loop 0 of every reachable node, including this one. The sender does not know how many event
    /// loops the other nodes have, so loop 0 must pass the message on with ``forwardToOtherLoops(_:_:)``.
    func sendToAllLoops(_ message: PeerMessage, _ turn: inout Turn) {
        for node in [location.origin.node] + peers.reachable { turn.emit(.peerMessage(message, to: node, loop: 0)) }
    }

    /// On the first event loop, passes a message on to the node's other loops.
    func forwardToOtherLoops(_ message: PeerMessage, _ turn: inout Turn) {
        guard location.loop == 0 else { return }
        for loop in (0..<location.loops).dropFirst() {
            turn.emit(.peerMessage(message, to: location.origin.node, loop: loop))
        }
    }
}
