import Broker
import Model

/// A conversation in the Pusher Channels protocol, at `/app/KEY`.
///
/// The key is public. A client without a signature can only listen to the public channels of its app.
package final class PusherConversation: Dialect {
    package static let name = "Pusher"

    private let apps: PusherApps
    private let clock: @Sendable () -> WallTime
    /// The app for the key in the URL; nil if the key is unknown.
    private let app: PusherApp?
    /// The query parameter `protocol`.
    private let version: String?
    /// The client's state; nil until the connection is established.
    private var client: PusherClient?

    /// The supported protocol versions. They all have the same frames. They differ in who sends pings, and in how
    /// errors are reported.
    private static let versions = 4...7
    /// The number of bytes allowed for everything in a client's message except the event data. The limit leaves room
    /// for a sign-in with the longest allowed watchlist (the users whose online status the client follows).
    private static let envelopeLimit = 16_384

    /// Returns the key in a path that ends with `/app/KEY`; nil for other paths.
    static func key(in path: String) -> String? {
        let segments = path.utf8.split(separator: UInt8(ascii: "/")).suffix(2)
        guard segments.count == 2, segments.first?.elementsEqual("app".utf8) == true else { return nil }
        return segments.last.map { String(decoding: $0, as: UTF8.self) }
    }

    package init(_ context: ConversationContext, path: String, query: String) {
        apps = context.pusher
        clock = context.clock
        app = Self.key(in: path).flatMap { context.pusher[key: $0] }
        version = DialectTable.parameter("protocol", of: query).map(String.init)
    }

    package var heldBytes: Int { client?.heldBytes ?? 0 }

    package var encoding: EventEncoding { app?.encoding ?? .none }

    package var tracksSubscriptions: Bool { true }

    package var authenticationGate: AuthenticationGate? { nil }

    package var messageLimit: Int? { (app?.settings.limits.eventBytes ?? 0) + Self.envelopeLimit }

    package func principal(given verdict: Result<Principal, Refusal>) -> Result<Principal, Refusal> {
        if let refusal = app?.refusal(given: verdict) { return .failure(refusal) }
        return .success(app?.anonymous ?? Principal(user: "", roles: []))
    }

    package func closeCode(for code: UInt16, reason: String) -> UInt16 {
        switch code {
        case 1012: PusherCode.reconnect.rawValue
        case 1013: PusherCode.overCapacity.rawValue
        case 1008: (reason.hasPrefix("no pong") ? PusherCode.pongMissing : .overCapacity).rawValue
        default: code
        }
    }

    package func steps(for text: [UInt8]) -> [DialectStep] {
        do throws(PusherError) { return try client?.steps(for: text, at: clock()) ?? [] } catch {
            return [.send(PusherFrames.error(error.message))]
        }
    }

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        client?.steps(for: reply, to: reference, at: clock()) ?? []
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        guard case .opened(let session, _, _) = notice else { return client?.steps(for: notice) ?? [] }
        return establish(session)
    }

    private func establish(_ session: String) -> [DialectStep] {
        guard let app else { return Self.close(.appUnknown, "no app has this key: see the setting \"pusher\"") }
        guard let version else { return Self.close(.versionMissing, "the URL needs the parameter protocol=7") }
        let advice = "\"protocol\" must be a number from \(Self.versions.lowerBound) to \(Self.versions.upperBound)"
        guard let number = Int(version) else { return Self.close(.versionInvalid, advice) }
        guard Self.versions.contains(number) else { return Self.close(.versionUnsupported, advice) }
        guard let name = SessionName(session) else { preconditionFailure("the session name is invalid") }
        let socket = PusherSocketID(name)
        client = PusherClient(app: app, session: name, report: apps.report)
        return [.send(PusherFrames.established(socket))]
    }

    /// Ends the connection. The error is also sent as an event, because older clients do not read close codes.
    static func close(_ code: PusherCode, _ reason: String) -> [DialectStep] {
        [.send(PusherFrames.error(reason, code: code)), .close(code: code.rawValue, reason: reason)]
    }
}
