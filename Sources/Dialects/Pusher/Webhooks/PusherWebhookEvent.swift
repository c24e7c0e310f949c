import JSON
import Model

/// An event that a webhook reports to the app's server.
package struct PusherWebhookEvent: Hashable, Sendable {
    package var kind: Kind
    /// The id of the app.
    let app: String
    package let channel: String
    package let user: String?
    /// Whether the event belongs to a public channel. Anybody with the app's key can cause such an event, because
    /// subscribing needs no signature.
    let isPublic: Bool
    var clientEvent: ClientEvent?
    var subscriptionCount: Int?

    package enum Kind: String, CaseIterable, Sendable {
        case channelOccupied = "channel_occupied"
        case channelVacated = "channel_vacated"
        case memberAdded = "member_added"
        case memberRemoved = "member_removed"
        case clientEvent = "client_event"
        case cacheMiss = "cache_miss"
        case subscriptionCount = "subscription_count"
    }

    struct ClientEvent: Hashable, Sendable {
        let name: String
        let data: [UInt8]
        let socket: String
    }

    package init(_ kind: Kind, in channel: PusherChannel, of app: PusherApp, user: String? = nil) {
        (self.kind, self.app, self.channel, self.user) = (kind, app.settings.id, channel.name, user)
        isPublic = channel.kind == .public
    }

    /// The event that undoes this one, if there is any. The pairs are `channelOccupied`/`channelVacated` and
    /// `memberAdded`/`memberRemoved`.
    var opposite: PusherWebhookEvent? {
        var opposite = self
        switch kind {
        case .channelOccupied: opposite.kind = .channelVacated
        case .channelVacated: opposite.kind = .channelOccupied
        case .memberAdded: opposite.kind = .memberRemoved
        case .memberRemoved: opposite.kind = .memberAdded
        case .clientEvent, .cacheMiss, .subscriptionCount: return nil
        }
        return opposite
    }

    /// A hash that identifies an arrival or departure event. All nodes compute the same value.
    var fingerprint: UInt64 {
        let hash = sha256(Array("\(kind.rawValue)/\(app)/\(channel)/\(user ?? "")".utf8))
        return hash.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }

    /// The approximate memory that the event needs, in bytes.
    var size: Int { 256 + channel.utf8.count + (clientEvent?.data.count ?? 0) }

    func writeFields(to writer: inout JSONWriter) {
        writer.field("name", kind.rawValue)
        writer.field("channel", channel)
        writer.field("event", clientEvent?.name)
        writer.field("data", clientEvent.map { String(decoding: $0.data, as: UTF8.self) })
        writer.field("socket_id", clientEvent?.socket)
        writer.field("user_id", user)
        writer.field("subscription_count", subscriptionCount)
    }
}

/// Where the webhooks of an app go.
package struct PusherWebhookTarget: Equatable, Sendable {
    package let address: HostPort
    package let isSecure: Bool
    /// The path and the query.
    package let path: String
    /// The events to send; default all.
    package var events = Set(PusherWebhookEvent.Kind.allCases)
    /// The file with the certificate authorities to trust; nil to use the system's.
    package var authorityFile: String?

    package init(address: HostPort, isSecure: Bool, path: String) {
        (self.address, self.isSecure, self.path) = (address, isSecure, path)
    }
}

extension PusherApp {
    /// Whether the app has a webhook for this kind of event.
    func wants(_ kind: PusherWebhookEvent.Kind) -> Bool { settings.webhook?.events.contains(kind) ?? false }
}
