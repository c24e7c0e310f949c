import Broker
import JSON
import Model

/// Refuses most messages from a client that has not authenticated yet. Only authentication messages and a few harmless
/// messages get through.
///
/// The gate reads only two top-level fields of a message's JSON: the message's type, and the `id` for a refusal.
package struct AuthenticationGate: Sendable {
    /// The size limit of a message before authentication: 20 KiB, enough for the longest accepted token (16 KiB).
    package static let messageLimit = 20_480
    /// The maximum total size of the text messages that a client sends before it authenticates: 256 KiB.
    package static let totalLimit = 262_144
    /// Every message counts as at least this many bytes towards ``totalLimit``, because even an empty one needs a
    /// reply.
    package static let minimumMessageCost = 64
    /// A gate that lets all messages pass. It is for protocols that check authentication themselves. The size limits
    /// still apply.
    static let open = AuthenticationGate(key: "", allowed: [])

    /// The size limit in bytes of a message from a client that has not authenticated.
    package let byteLimit: Int
    /// The name of the top-level JSON field that holds a message's type, such as `method`.
    private let key: StaticString
    /// The message types that are allowed before authentication.
    private let allowed: Set<String>

    init(key: StaticString, allowed: Set<String>, byteLimit: Int = messageLimit) {
        self.byteLimit = byteLimit
        self.key = key
        self.allowed = allowed
    }

    /// Checks whether an unauthenticated client may send this message. If not, returns a request that only makes the
    /// broker reply with `authenticationRequired`. The caller submits that request instead of the message.
    ///
    /// Returns nil if the message's type is allowed. Also returns nil if the type cannot be read: the JSON is invalid,
    /// or the type is missing, repeated or not a string. The protocol handler then refuses the message in its own
    /// format. The result must not depend on any other field, because a handler may ignore that field.
    func refusal(of text: [UInt8]) -> Request? {
        guard !allowed.isEmpty, let message = try? JSONView(parsing: text),
            let type = try? message.fields([key])[0]?.string, !allowed.contains(type)
        else { return nil }
        let id: [UInt8]? = message["id"].flatMap { id in
            let isIdentifier = id.kind == .string || id.kind == .number
            return isIdentifier && id.bytes.count <= LiveMessage.idLimit ? Array(id.bytes) : nil
        }
        let reference = RequestReference(id: id, method: type.excerpt())
        return Request(reference: reference, command: .refuse(.authenticationRequired))
    }
}

extension Dialect {
    /// Whether a client may authenticate by sending a message, instead of putting a token in the upgrade request.
    package var authenticatesByMessage: Bool { authenticationGate != nil }

    /// Like `steps(for:)`, but for a client that has not authenticated yet. Messages that the gate does not allow are
    /// refused.
    package func stepsBeforeAuthentication(for text: [UInt8]) -> [DialectStep] {
        if let refusal = authenticationGate?.refusal(of: text) { return [.request(refusal)] }
        return steps(for: text)
    }
}
