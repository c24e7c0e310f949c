import Broker
import JSON

/// Decides which messages a client may send before it authenticates: the authentication messages themselves, and a few
/// harmless ones.
///
/// Every other message is refused. The gate parses only a message's outer JSON object (the envelope). The envelope
/// holds the message's type, and the `id` that the refusal must carry.
package struct AuthenticationGate: Sendable {
    /// The size limit of a message before authentication: 20 KiB, enough for the longest accepted token (16 KiB).
    package static let messageLimit = 20_480
    /// The maximum total size of the text messages that a client sends before it authenticates: 256 KiB.
    package static let totalLimit = 262_144
    /// The minimum number of bytes that each message counts towards ``totalLimit``. Even an empty message has a cost,
    /// because it needs a reply.
    package static let minimumMessageCost = 64
    /// A gate that lets all messages pass. It is for protocols that check authentication themselves. The size limits
    /// still apply.
    static let open = AuthenticationGate(key: "", allowed: [])

    /// The size limit in bytes of a message from a client that has not authenticated.
    package let byteLimit: Int
    /// The key in the envelope that holds the message's type, such as `method`.
    private let key: StaticString
    /// The message types that are allowed before authentication.
    private let allowed: Set<String>

    init(key: StaticString, allowed: Set<String>, byteLimit: Int = messageLimit) {
        self.byteLimit = byteLimit
        self.key = key
        self.allowed = allowed
    }

    /// Checks a message from a client that has not authenticated. If the message is not allowed, returns a request that
    /// makes the broker reply with `authenticationRequired`. Otherwise returns nil.
    ///
    /// Also returns nil if the message is not a JSON object with a message type. The protocol handler then refuses that
    /// message in the protocol's own format.
    func refusal(of text: [UInt8]) -> Request? {
        guard !allowed.isEmpty, let fields = try? JSONView(parsing: text).fields([key, "id"]),
            let type = fields[0]?.string,
            !allowed.contains(type)
        else { return nil }
        let id: [UInt8]? = fields[1].flatMap { id in
            let isIdentifier = id.kind == .string || id.kind == .number
            return isIdentifier && id.bytes.count <= LiveMessage.idLimit ? Array(id.bytes) : nil
        }
        let reference = RequestReference(id: id, method: String(type.prefix(64)))
        return Request(reference: reference, command: .refuse(.authenticationRequired))
    }
}

extension Dialect {
    /// Whether a client that sent no token in the upgrade request may authenticate with a message.
    package var authenticatesByMessage: Bool { authenticationGate != nil }

    /// Translates a text message from a client that has not authenticated yet into steps for the connection.
    /// If the gate does not allow the message, the only step is its refusal.
    package func stepsBeforeAuthentication(for text: [UInt8]) -> [DialectStep] {
        if let refusal = authenticationGate?.refusal(of: text) { return [.request(refusal)] }
        return steps(for: text)
    }
}
