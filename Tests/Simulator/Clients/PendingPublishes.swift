import Model

/// The messages that a client has published and that are not acknowledged yet.
struct PendingPublishes {
    /// A message without an acknowledgement.
    struct Message {
        let topic: TopicName
        let payload: String
        let level: String
        /// The number of the connection on which the message was first sent; 0 if the client was not connected.
        let connection: Int
        let number: Int
        var isRepeated = false
    }

    private let client: String
    /// How many messages the client has published.
    private(set) var lastNumber = 0
    private var waiting: [String: Message] = [:]
    /// The messages that were acknowledged without a reconnect in between, grouped by the connection that sent them.
    private(set) var acknowledgedAtOnce: [Int: [String]] = [:]

    init(client: String) {
        self.client = client
    }

    var count: Int { waiting.count }

    /// Adds a new message. Returns the text to send.
    mutating func publish(_ topic: TopicName, level: String, on connection: Int) -> String {
        lastNumber += 1
        let payload = "\(client)-\(lastNumber)"
        waiting[payload] = Message(
            topic: topic, payload: payload, level: level, connection: connection, number: lastNumber)
        return Self.text(waiting[payload]!)
    }

    /// The texts to send again on a new connection.
    mutating func unanswered(on connection: Int) -> [String] {
        waiting.values.sorted { $0.number < $1.number }.compactMap { text(of: $0.payload, on: connection) }
    }

    /// The text to send again for one message.
    mutating func text(of payload: String, on connection: Int) -> String? {
        waiting[payload]?.isRepeated = true
        return waiting[payload].map(Self.text)
    }

    /// Handles a response. Returns the message that it belongs to.
    mutating func answered(_ payload: String, isOK: Bool) -> Message? {
        guard isOK else { return waiting[payload] }
        guard let message = waiting.removeValue(forKey: payload) else { return nil }
        if !message.isRepeated { acknowledgedAtOnce[message.connection, default: []].append(payload) }
        return message
    }

    private static func text(_ message: Message) -> String {
        let fields = [
            ("topicName", message.topic.text), ("message", message.payload), ("messageId", message.payload),
            ("ack", message.level),
        ]
        let attributes = "{" + fields.map { #""\#($0.0)":"\#($0.1)""# }.joined(separator: ",") + "}"
        return #"{"id":"\#(message.payload)","method":"publish","attributes":\#(attributes)}"#
    }
}
