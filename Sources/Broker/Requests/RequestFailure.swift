import Model

/// Why a request got no answer, or only part of one.
package enum RequestFailure: Equatable, Sendable {
    /// The topic has no responder.
    case nobody(TopicName)
    /// No responder can be reached. One may exist on a node that is alive but unreachable.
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
            "no responder on topic \"\(topic)\" is reachable, and this node cannot reach some other nodes: "
                + "try again later, or through another node"
        case .cutOff(let topic):
            "the node of the responder on topic \"\(topic)\" became unreachable during the request: the outcome is "
                + "unknown"
        case .responderGone(let topic):
            "the responder on topic \"\(topic)\" left before it finished the request: the outcome is unknown"
        case .responderFailed(let topic, ""): "the responder on topic \"\(topic)\" failed, and did not say why"
        case .responderFailed(_, let reason): reason
        case .allBusy(let topic):
            "every responder on topic \"\(topic)\" is at its limit of pending requests: try again later"
        case .timedOut(let topic):
            "the request on topic \"\(topic)\" timed out before its last reply: the outcome is unknown"
        case .tooMany(let limit): "a connection may have at most \(limit) pending requests to responders"
        case .nodeBusy: "this node is at its limit of pending requests to responders: try again later"
        case .answerTooLong(let limit): "the replies to a request may have at most \(limit) bytes in total"
        case .unread: "the replies to the request were not read: read faster, or ask for less"
        }
    }
}
