import Broker
import JSON
import Model

extension Refusal {
    /// The HTTP status for this refusal.
    package var status: (code: Int, phrase: String) {
        switch self {
        case .authenticationRequired, .authenticationFailed, .authenticationExpired: (401, "Unauthorized")
        case .permissionDenied, .originForbidden: (403, "Forbidden")
        case .invalidMessage: (400, "Bad Request")
        case .queryWrong: (400, "Bad Request")
        case .topicUnknown, .tableUnknown, .memberUnknown, .rowUnknown, .scheduleUnknown: (404, "Not Found")
        case .topicExists, .memberNeeded, .backupUnderWay: (409, "Conflict")
        case .notSupported, .notATable: (501, "Not Implemented")
        case .cursorTooOld: (410, "Gone")
        case .notReplicated: (504, "Gateway Timeout")
        case .requestFailed(let failure): failure.status
        case .rateLimited, .traceLimit, .queryLimit, .queryShare, .queryQueueLimit, .scheduleLimit, .diskShareUsedUp:
            (429, "Too Many Requests")
        case .connectionLimit, .addressLimit, .connectRateLimit, .subscriptionLimit, .presenceLimit, .groupLimit,
            .consumerGroupLimit,
            .draining, .unavailable:
            (503, "Service Unavailable")
        case .internal: (500, "Internal Server Error")
        }
    }

    /// The JSON body of the error response: `{"success":false,"error":{"code","message"}}`.
    package var envelope: [UInt8] { errorEnvelope(code: code, message: sentence) }
}

extension RequestFailure {
    /// The HTTP status for this failure.
    fileprivate var status: (code: Int, phrase: String) {
        switch self {
        case .nobody, .unreachable, .cutOff, .responderGone: (503, "Service Unavailable")
        case .responderFailed: (502, "Bad Gateway")
        case .timedOut: (504, "Gateway Timeout")
        case .allBusy, .tooMany, .nodeBusy, .answerTooLong, .unread: (429, "Too Many Requests")
        }
    }
}

/// The JSON body of an error response.
func errorEnvelope(code: String, message: String) -> [UInt8] {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("success")
    writer.bool(false)
    writer.key("error")
    writer.beginObject()
    writer.key("code")
    writer.string(code)
    writer.key("message")
    writer.string(message)
    writer.endObject()
    writer.endObject()
    return writer.bytes
}
