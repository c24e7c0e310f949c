import Broker

/// Why a subscription, an event or an HTTP request is refused.
package struct PusherError: Error, Equatable, Sendable {
    /// An HTTP status code. Pusher also uses these codes in the subscription errors that it sends over WebSocket.
    package let status: Int
    package let message: String

    package init(status: Int, _ message: String) {
        self.status = status
        self.message = message
    }

    /// Translates the reason why the broker refused or ended a subscription.
    init(ofSubscription refusal: Refusal) {
        switch refusal {
        case .authenticationRequired, .permissionDenied:
            self.init(status: 403, "the permission of the channel's topic does not let this app read it")
        case .invalidMessage: self.init(status: 400, refusal.sentence)
        case .rateLimited, .subscriptionLimit, .presenceLimit: self = .limitReached(refusal.sentence)
        default: self.init(status: 503, refusal.sentence)
        }
    }

    static func invalid(_ message: String) -> PusherError { PusherError(status: 400, message) }

    static func unauthorized(_ message: String) -> PusherError { PusherError(status: 401, message) }

    static func limitReached(_ message: String) -> PusherError { PusherError(status: 429, message) }

    /// The field `type` of a subscription error.
    var type: String {
        switch status {
        case 400: "InvalidRequest"
        case 401, 403: "AuthError"
        case 429: "LimitReached"
        default: "ServerError"
        }
    }
}

/// The codes of `pusher:error` events and close frames. A close code tells the client whether to reconnect: never
/// (40xx), after a delay (41xx), or at once (42xx).
enum PusherCode: UInt16 {
    case appUnknown = 4001
    case versionInvalid = 4006
    case versionUnsupported = 4007
    case versionMissing = 4008
    case unauthorized = 4009
    case overCapacity = 4100
    case reconnect = 4200
    case pongMissing = 4201
    case clientEventRefused = 4301
    case watchlistTooLong = 4302
}
