import Model

/// A command, together with the data that the protocol needs in order to send the reply.
package struct Request: Sendable {
    package let reference: RequestReference
    package let command: Command

    package init(reference: RequestReference, command: Command) {
        self.reference = reference
        self.command = command
    }
}

/// Data that lets a protocol handler match a reply to its request. The handler passes it with the command and gets it
/// back with the reply.
package struct RequestReference: Sendable {
    /// The request id that the client chose, as raw text; nil if it gave none.
    package let id: [UInt8]?
    /// The name of the method that the client called.
    package let method: String
    /// Whether the client wants a reply on success. Refusals are always sent.
    package let wantsReply: Bool
    /// A number that the protocol handler uses to recognize the reply, for example to find the batch that the request
    /// came from. Nil if the handler needs no such number.
    package let batch: UInt32?

    package init(id: [UInt8]?, method: String, wantsReply: Bool = true, batch: UInt32? = nil) {
        self.id = id
        self.method = method
        self.wantsReply = wantsReply
        self.batch = batch
    }
}
