/// An error from a node or from the client.
public struct RoostError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The error code. Nodes also use codes that are not listed here.
    public struct Code: RawRepresentable, Hashable, Sendable, ExpressibleByStringLiteral, CustomStringConvertible {
        /// The code in the protocol, such as `TOPIC_NOT_FOUND`.
        public let rawValue: String

        /// Creates a code from its text in the protocol.
        public init(rawValue: String) { self.rawValue = rawValue }

        /// Creates a code from its text in the protocol.
        public init(stringLiteral value: String) { rawValue = value }

        public var description: String { rawValue }

        /// The connection closed before the response arrived, and the client will not retry the call. Either the call
        /// is not safe to send twice, or the client has already retried it too often.
        public static let disconnected: Code = "DISCONNECTED"
        /// There was no response in time. The call may have been executed.
        public static let timeout: Code = "TIMEOUT"
        /// The message exceeds the node's size limit.
        public static let messageTooLarge: Code = "MESSAGE_TOO_LARGE"
        /// Too many calls are pending.
        public static let outboxFull: Code = "OUTBOX_FULL"
        /// The client was closed, or the subscription ended before it was active.
        public static let closed: Code = "CLOSED"
        /// This client already subscribes to the topic, and either the old or the new subscription is for a queue
        /// group. To have both subscriptions, use a second client.
        public static let alreadySubscribed: Code = "ALREADY_SUBSCRIBED"
        /// The message or an argument of the call is invalid.
        public static let invalidMessage: Code = "INVALID_MESSAGE"
        /// The topic does not exist.
        public static let topicNotFound: Code = "TOPIC_NOT_FOUND"
        /// The topic already exists.
        public static let topicExists: Code = "TOPIC_EXISTS"
        /// The user does not have the required permission.
        public static let permissionDenied: Code = "PERMISSION_DENIED"
        /// There is no responder for the topic, or the responder has disconnected.
        public static let noResponder: Code = "NO_RESPONDER"
        /// The responder failed. The error message comes from the responder.
        public static let responderFailed: Code = "RESPONDER_FAILED"
        /// The node requires a token.
        public static let authRequired: Code = "AUTH_REQUIRED"
        /// The node refused the token, or your token provider did not return one.
        public static let authFailed: Code = "AUTH_FAILED"
        /// The token has expired.
        public static let authExpired: Code = "AUTH_EXPIRED"
    }

    /// The machine-readable error code.
    public let code: Code
    /// The human-readable error message.
    public let message: String
    /// The id of the message that could not be published. If you retry the publish, pass this id so that the retry does
    /// not create a duplicate.
    public var messageID: String?

    /// Creates an error, for example in tests.
    public init(_ code: Code, _ message: String, messageID: String? = nil) {
        self.code = code
        self.message = message
        self.messageID = messageID
    }

    public var description: String { "\(code): \(message)" }
}

extension RoostError {
    /// Refuses a name with a comma; nil for other names. The node would read it as a list, so `"user/\(name)"` could
    /// reach any topic.
    init?(commaIn topic: String) {
        // Search the bytes, because a comma and a combining mark form a single `Character`.
        guard topic.utf8.contains(UInt8(ascii: ",")) else { return nil }
        self.init(.invalidMessage, "Topics cannot contain commas.")
    }
}
