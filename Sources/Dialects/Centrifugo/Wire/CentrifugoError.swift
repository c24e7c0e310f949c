import Broker

/// Why a command or an API call fails.
struct CentrifugoError: Error {
    let code: Code
    /// What was wrong. The error message consists of Centrifugo's standard text followed by this detail.
    let detail: String?

    /// Codes below 1000 are sent in error replies. Higher codes close the connection. Clients reconnect only if the
    /// close code is below 3500.
    enum Code: UInt16 {
        case internalServerError = 100
        case unknownChannel = 102
        case permissionDenied, methodNotFound, alreadySubscribed, limitExceeded, badRequest, notAvailable, tokenExpired
        case tooManyRequests = 111
        case unrecoverablePosition
        /// The client that handles an RPC has reported an error. Centrifugo does not define this code; it lets
        /// applications define their own codes from 400 upwards.
        case responderFailed = 500
        case shutdown = 3001
        case serverError = 3004
        case connectionExpired, subscriptionExpired
        case insufficientState = 3010
        case noPong = 3012
        case tooManyCommands
        case invalidToken = 3500
        case protocolViolation, stale, forceDisconnect
        case channelLimit = 3505
        case inappropriateProtocol

        /// Centrifugo's standard text. For most codes, this is the name of the case, split into words.
        var text: String {
            switch self {
            case .protocolViolation: Code.badRequest.text
            case .tooManyCommands: Code.tooManyRequests.text
            default: "\(self)".map { $0.isUppercase ? " " + $0.lowercased() : String($0) }.joined()
            }
        }
    }

    init(_ code: Code, _ detail: String? = nil) {
        self.code = code
        self.detail = detail
    }

    init(_ refusal: Refusal) {
        let code: Code =
            switch refusal {
            case .authenticationRequired, .authenticationFailed, .permissionDenied, .originForbidden: .permissionDenied
            case .authenticationExpired: .tokenExpired
            case .invalidMessage, .topicExists, .queryWrong, .memberNeeded: .badRequest
            case .topicUnknown, .tableUnknown: .unknownChannel
            case .notSupported, .notATable, .rowUnknown, .memberUnknown, .scheduleUnknown: .notAvailable
            case .cursorTooOld: .unrecoverablePosition
            case .subscriptionLimit, .presenceLimit, .groupLimit, .consumerGroupLimit, .scheduleLimit, .diskShareUsedUp:
                .limitExceeded
            case .rateLimited, .connectionLimit, .addressLimit, .connectRateLimit, .traceLimit, .queryLimit,
                .queryShare, .queryQueueLimit, .backupUnderWay, .requestFailed(.allBusy), .requestFailed(.tooMany),
                .requestFailed(.nodeBusy):
                .tooManyRequests
            case .requestFailed(.nobody): .methodNotFound
            case .requestFailed(.responderFailed): .responderFailed
            case .requestFailed, .notReplicated, .draining, .unavailable, .internal: .internalServerError
            }
        self.init(code, refusal.sentence)
    }

    /// Converts a refusal or an unexpected reply from the broker to an error.
    init(reply: Reply) {
        if case .refused(let refusal) = reply { self.init(refusal) } else { self.init(.internalServerError) }
    }

    /// Converts a caught error, which is normally a ``CentrifugoError`` or a ``Refusal``. Any other error becomes an
    /// internal error.
    init(caught error: any Error) {
        self = error as? CentrifugoError ?? CentrifugoError(error as? Refusal ?? .internal("the request failed"))
    }

    /// The topic was deleted or changed during the setup of a subscription. The error is temporary, so clients retry.
    static let topicJustChanged = CentrifugoError(.internalServerError, "the channel's topic has just changed")

    var closesConnection: Bool { code.rawValue >= Code.shutdown.rawValue }

    /// Whether clients should try again.
    var isTemporary: Bool { code == .internalServerError || code == .tooManyRequests }

    var message: String { code.text + (detail.map { ": " + $0 } ?? "") }

    var fields: [CentrifugoField] {
        [
            .field("code", 1, .number(UInt64(code.rawValue))), .field("message", 2, .text(message)),
            .field("temporary", 3, .flag(isTemporary)),
        ]
    }
}
