import Broker
import Model

/// A Pusher application: its credentials, its settings, and the topics that hold its channels.
package final class PusherApp: Sendable {
    package let settings: Settings
    /// Encodes messages as the events of this app.
    let encoding: EventEncoding
    /// The identity of clients that have not signed in. It has no role. Instead, each subscription grants the client
    /// access to that one channel.
    let anonymous = Principal(user: "", groups: [PusherApp.owner], roles: [])

    /// Topics that a Pusher app creates get this name as their owner and as their group.
    private static let owner = "$pusher"

    package struct Settings: Equatable, Sendable {
        package let id: String
        package let key: String
        package let secret: [UInt8]
        package var namespace: PusherNamespace
        /// Whether subscribers of private and presence channels may send events; default false.
        package var allowsClientEvents = false
        /// Whether subscribers are told the number of subscriptions; default false.
        package var reportsCounts = false
        package var limits = Limits()
        package var webhook: PusherWebhookTarget?
        /// The rights that ordinary Roost users have on the topics of public channels. They may have fewer on the
        /// others. A user's roles must also allow the operation.
        package var guestRights = PermissionMask.standard.guest
        /// Whether the key and the secret are public, as they are for the development app. See
        /// ``PusherApp/refusal(given:)``.
        package var isWellKnown = false

        package init(id: String, key: String, secret: [UInt8]) {
            self.id = id
            self.key = key
            self.secret = secret
            namespace = PusherNamespace(app: id)
        }

        /// The topic name prefixes that are reserved for the app's channels. Empty prefixes are left out. So if the app
        /// is configured with an empty prefix, the affected topics stay open to non-Pusher clients.
        ///
        /// The names of private channels are also reserved under the public prefix. Otherwise a user could create an
        /// open topic there, and read the channel if that prefix later becomes the private one.
        package var reservations: [TopicReservation] {
            func privateNames(under prefix: String) -> [String] {
                prefix.isEmpty ? [] : [PusherChannel.Kind.private, .presence].map { prefix + $0.prefix }
            }
            let signed = privateNames(under: namespace.privatePrefix) + [namespace.userPrefix]
            let unused = privateNames(under: namespace.publicPrefix).filter { !signed.contains($0) }
            return ([namespace.publicPrefix] + signed + unused).filter { !$0.isEmpty }.map {
                TopicReservation(
                    prefix: $0, includesDeeperLevels: $0 == namespace.userPrefix, owner: PusherApp.owner,
                    channelPermission: permission(isSystem: $0.hasPrefix("$"), isOpen: $0 == namespace.publicPrefix),
                    needsSignature: signed.contains($0))
            }
        }

        /// The permission mask of the topics that the app creates.
        ///
        /// - Parameter isOpen: whether ordinary Roost users are meant to use the topic.
        fileprivate func permission(isSystem: Bool, isOpen: Bool) -> PermissionMask {
            var guest = guestRights
            if isSystem {
                // On system topics (`$…`), ordinary Roost users get at most the rights `peek` and `read`. With
                // `execute` (the right to write), even a user without a role could send requests to a system topic.
                guest.formIntersection([.peek, .read])
            } else if !isOpen {
                // A role for `#` includes this topic, so only the mask can protect it.
                guest = []
            }
            return PermissionMask(guest: guest, owner: .all, group: PermissionMask.standard.group)
        }

        /// The app that a node provides when it runs without authentication. Its id is a number, because Pusher's
        /// Python library accepts only numeric ids.
        package static var development: Settings {
            var settings = Settings(id: "1", key: "app-key", secret: Array("app-secret".utf8))
            settings.namespace.publicPrefix = ""
            settings.namespace.privatePrefix = ""
            settings.allowsClientEvents = true
            settings.isWellKnown = true
            return settings
        }
    }

    package struct Limits: Equatable, Sendable {
        /// The maximum size of an event's data in bytes.
        package var eventBytes = 10_240
        /// The maximum number of events in a request to `batch_events`.
        package var batchEvents = 10
        /// The maximum number of client events that one connection may send per second.
        package var clientEventsPerSecond = 10
        /// The maximum number of users in a presence channel.
        package var presenceMembers = 1_000
        /// The maximum number of channels per connection.
        package var channels = 1_000
    }

    package init(_ settings: Settings) {
        self.settings = settings
        encoding = EventEncoding(id: 20, variant: Array(settings.id.utf8)) { [namespace = settings.namespace] item in
            item.record.message.map { PusherFrames.event($0, in: namespace.channelName(of: $0.topic)) } ?? []
        }
    }

    // MARK: Signatures

    /// The HMAC-SHA256 of a text, in hexadecimal digits.
    package func signature(of text: [UInt8]) -> String { hexadecimal(hmacSHA256(text, key: settings.secret)) }

    /// Checks a client's signature of `text`. Returns true if `auth` is `KEY:SIGNATURE`, with this app's key and the
    /// correct signature.
    func accepts(_ auth: ArraySlice<UInt8>?, for text: [UInt8]) -> Bool {
        isEqualInConstantTime(Array(auth ?? []), Array("\(settings.key):\(signature(of: text))".utf8))
    }

    // MARK: Principals

    /// Returns the reason why a client may not use the app, or nil if it may.
    ///
    /// For a normal app, the result is always nil. The development app needs a check, because its secret is public. It
    /// accepts a client only if the node gives that client the role `admin` without a login, as it does when
    /// authentication is off. Such a client has full access anyway.
    ///
    /// - Parameter verdict: the result of the node's own authentication of the client.
    package func refusal(given verdict: @autoclosure () -> Result<Principal, Refusal>) -> Refusal? {
        guard settings.isWellKnown else { return nil }
        switch verdict() {
        case .failure(let refusal): return refusal
        case .success(let principal):
            return principal.isAnonymous && principal.roles == [AccessPolicy.admin] ? nil : .authenticationRequired
        }
    }

    /// Returns the principal of a user who has signed in. The principal's name is `$pusher/APP/USER`, so it cannot be
    /// confused with a Roost user or with a user of another app. The name is in Unicode Normalization Form C, because
    /// access checks compare its bytes.
    package func principal(of user: String) -> Principal {
        Principal(user: "\(Self.owner)/\(settings.id)/\(user.composed)", groups: anonymous.groups, roles: [])
    }

    /// Returns the principal for a signed HTTP request. The principal may read, write and create the topics of
    /// `channels`.
    package func principal(for channels: [PusherChannel]) -> Principal {
        var principal = Principal(user: "\(Self.owner)/\(settings.id)", groups: anonymous.groups, roles: [])
        for channel in channels { principal.grants[channel.topic] = [.read, .write, .create, .signed] }
        return principal
    }

    // MARK: Events

    /// The maximum length of an event's name in bytes.
    private static let eventNameLimit = 200

    /// Returns the command that publishes an event. The command also creates the channel's topic if necessary.
    func publish(
        _ event: String, data: [UInt8], in channel: PusherChannel, except socket: PusherSocketID?
    ) throws(PusherError) -> Command.Publish {
        guard (1...Self.eventNameLimit).contains(event.utf8.count), !PusherFrames.isReserved(event) else {
            throw .invalid(
                "an event name must have 1 to \(Self.eventNameLimit) bytes, and must not start with \"pusher:\" or "
                    + "\"pusher_internal:\"")
        }
        let limit = settings.limits.eventBytes
        guard data.count <= limit else {
            throw PusherError(status: 413, "the event's data has \(data.count) bytes; it may have at most \(limit)")
        }
        var publish = Command.Publish(topic: channel.topic, payload: data, event: event)
        publish.contentType = ContentType(detecting: data)
        publish.excludedSession = socket?.session?.text
        publish.createsTopic = defaults(for: channel)
        return publish
    }

    private func defaults(for channel: PusherChannel) -> TopicDefaults {
        var defaults = TopicDefaults()
        defaults.owner = Self.owner
        defaults.retention = Retention(seconds: UInt64(PusherCacheSearch.lifetime.components.seconds))
        let isOpen = channel.kind == .public || settings.namespace.privatePrefix.isEmpty
        defaults.permission = settings.permission(isSystem: channel.topic.isSystem, isOpen: isOpen)
        return defaults
    }
}

/// The Pusher applications of a node.
package final class PusherApps: Sendable {
    package let all: [PusherApp]
    private let byKey: [String: PusherApp]
    private let byID: [String: PusherApp]
    /// Triggers the webhooks for a client event or a cache miss that happened on this node. Other nodes never see these
    /// events, so they cannot send the webhooks. May be called on any event loop.
    let report: @Sendable (PusherWebhookEvent) -> Void

    package static let none = PusherApps([])

    package init(_ apps: [PusherApp], report: @escaping @Sendable (PusherWebhookEvent) -> Void = { _ in }) {
        all = apps
        byKey = Dictionary(apps.map { ($0.settings.key, $0) }) { first, _ in first }
        byID = Dictionary(apps.map { ($0.settings.id, $0) }) { first, _ in first }
        self.report = report
    }

    subscript(key key: String) -> PusherApp? { byKey[key] }

    subscript(id id: String) -> PusherApp? { byID[id] }
}
