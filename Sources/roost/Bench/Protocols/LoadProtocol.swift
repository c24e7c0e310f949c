/// The role of a connection.
enum LoadRole: Sendable {
    case publisher
    /// Subscribes to one topic.
    case subscriber
}

/// The frames that a client sends right after it connects, and the number of replies to wait for.
struct LoadOpening: Sendable {
    /// The payloads, one per frame.
    var frames: [[UInt8]] = []
    /// The number of replies that the broker sends for these frames.
    var answers = 0
}

/// Anything that the broker sends other than a message delivery.
enum LoadNotice: Equatable, Sendable {
    /// A reply to a request.
    case answer
    /// A reply that the client must send, such as the answer to a ping.
    case reply([UInt8])
    /// The node does not know the topic yet; the client must try again.
    case again
    /// The broker refused the request. The value is the reason.
    case refused(String)
    /// The broker reported that messages were lost.
    case gap
    /// A frame that needs no action.
    case nothing
}

/// A broker's protocol over WebSocket. The same client code measures every broker.
protocol LoadProtocol: Sendable {
    /// The value of `--protocol` that selects this protocol.
    var name: String { get }
    /// The subprotocol to offer; nil for none.
    var subprotocol: String? { get }
    /// Whether the client sends text frames instead of binary ones.
    var sendsText: Bool { get }
    /// Whether a publishing connection can publish to only one topic.
    var isPublisherBoundToTopic: Bool { get }

    /// The path to connect to.
    func target(_ role: LoadRole, topic: String) -> String
    /// Returns the frames to send right after connecting.
    ///
    /// `isFirst` is true for the first connection of each role. The first publisher must create the topics.
    func opening(_ role: LoadRole, topics: [String], isFirst: Bool) -> LoadOpening
    /// Whether the URL replaces the opening frames. They are then sent only to try again. Default: false.
    func isOpeningInURL(_ role: LoadRole) -> Bool
    /// Returns the frame payload that publishes `message` to `topic`.
    func publish(_ message: [UInt8], to topic: String) -> [UInt8]
    /// The requests that delete the topics.
    func closing(topics: [String]) -> LoadOpening
    /// Parses a frame that carries no benchmark message, such as a reply or a ping.
    func read(_ payload: [UInt8]) -> [LoadNotice]
}

extension LoadProtocol {
    func isOpeningInURL(_ role: LoadRole) -> Bool { false }
}
