import Model

/// Why a request got no answer, or only part of one.
package enum RequestFailure: Equatable, Sendable {
    /// The topic has no responder.
    case nobody(TopicName)
    /// No responder can be reached, but some living nodes are unreachable and may have one.
    case unreachable(TopicName)
    /// The responder's node has become unreachable. The request may or may not have been processed.
    case cutOff(TopicName)
    /// The responder disconnected. The request may or may not have been processed.
    case responderGone(TopicName)
    /// The responder reported an error. The text may be empty.
    case responderFailed(TopicName, String)
    /// All responders have reached their limit of requests.
    case allBusy(TopicName)
    /// The answer was not complete before the timeout. The request may or may not have been processed.
    case timedOut(TopicName)
    /// The connection has too many pending requests.
    case tooMany(Int)
    /// The node has too many pending requests.
    case nodeBusy
    /// The replies are too large in total.
    case answerTooLong(Int)
    /// The requester is not reading the replies.
    case unread

    /// The error code that clients see.
    package var code: String {
        switch self {
        case .nobody, .unreachable, .cutOff, .responderGone: "NO_RESPONDER"
        case .responderFailed: "RESPONDER_FAILED"
        case .timedOut: "REQUEST_TIMEOUT"
        case .allBusy, .tooMany, .nodeBusy, .answerTooLong, .unread: "RATE_LIMIT_EXCEEDED"
        }
    }

    /// One sentence for the user.
    var sentence: String {
        switch self {
        case .nobody(let topic):
            "nobody responds to requests on topic \"\(topic)\": a client must subscribe to it with \"respond\": true"
        case .unreachable(let topic):
            "nobody responds to requests on topic \"\(topic)\" whom this node can reach, and it cannot reach every living node: "
                + "try again later, or through another node"
        case .cutOff(let topic):
            "the node of the responder on topic \"\(topic)\" that had the request cannot be reached any more: the outcome is "
                + "unknown"
        case .responderGone(let topic):
            "the responder on topic \"\(topic)\" that had the request went away before it was done: the outcome is unknown"
        case .responderFailed(let topic, ""): "the responder on topic \"\(topic)\" failed, and did not say why"
        case .responderFailed(_, let reason): reason
        case .allBusy(let topic):
            "every responder on topic \"\(topic)\" has as many requests as it may: try again later"
        case .timedOut(let topic):
            "the request on topic \"\(topic)\" was not answered to the end within its timeout: the outcome is unknown"
        case .tooMany(let limit): "a connection may have at most \(limit) requests to responders under way"
        case .nodeBusy: "this node has as many requests to responders under way as it may: try again later"
        case .answerTooLong(let limit): "the replies to a request may have at most \(limit) bytes together"
        case .unread: "the replies to the request were not read: read faster, or ask for less"
        }
    }
}
