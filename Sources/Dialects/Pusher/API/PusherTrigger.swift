import Broker
import JSON

/// A request to publish events. If any event is invalid, none is published.
package struct PusherTrigger: Sendable {
    /// One entry for each combination of an event and a channel.
    package private(set) var entries: [Entry] = []
    private let isBatch: Bool

    package struct Entry: Sendable {
        package let channel: PusherChannel
        package let publish: Command.Publish
        /// The channel attributes to include in the response.
        package let attributes: Set<PusherAttribute>
    }

    /// The maximum number of channels that one event can be sent to.
    private static let channelLimit = 100

    /// Parses the body of a request to `POST /apps/ID/events`.
    init(event: JSONView, of app: PusherApp) throws(PusherError) {
        isBatch = false
        guard let channels = event["channels"], !channels.isNull else {
            try add(event, to: [event["channel"]], of: app)
            return
        }
        guard (1...Self.channelLimit).contains(channels.elementCount) else {
            throw .invalid("\"channels\" must be an array of 1 to \(Self.channelLimit) names")
        }
        try add(event, to: channels.elements(), of: app)
    }

    /// Parses the body of a request to `POST /apps/ID/batch_events`.
    init(batch body: JSONView, of app: PusherApp) throws(PusherError) {
        isBatch = true
        let limit = app.settings.limits.batchEvents
        guard let batch = body["batch"], batch.kind == .array, batch.elementCount <= limit else {
            throw .invalid("\"batch\" must be an array of at most \(limit) events")
        }
        for event in batch.elements() { try add(event, to: [event["channel"]], of: app) }
    }

    private mutating func add(_ event: JSONView, to names: [JSONView?], of app: PusherApp) throws(PusherError) {
        guard let name = event["name"]?.string, let data = event["data"]?.stringBytes.map(Array.init) else {
            throw .invalid("an event needs strings in \"name\" and \"data\"")
        }
        var socket: PusherSocketID?
        if let id = event["socket_id"], !id.isNull, !id.isString("") { socket = try PusherSocketID(id.string ?? "") }
        let attributes = try PusherAttribute.parse(event["info"]?.string, allowed: [.userCount, .subscriptionCount])
        var seen: Set<String> = []
        for value in names {
            guard let text = value?.string else {
                throw .invalid("an event needs names in \"channel\" or \"channels\"")
            }
            let channel = try app.settings.namespace.channel(text)
            guard seen.insert(channel.topic.text).inserted else { continue }
            let publish = try app.publish(name, data: data, in: channel, except: socket)
            entries.append(Entry(channel: channel, publish: publish, attributes: attributes))
        }
    }

    /// Returns the body of the response.
    ///
    /// - Parameter states: the state of each entry's channel, one for each element of `entries`.
    package func response(_ states: [PusherChannelState]) -> [UInt8] {
        guard entries.contains(where: { !$0.attributes.isEmpty }) else { return PusherResponses.empty }
        return isBatch ? PusherResponses.batch(states) : PusherResponses.channels(states)
    }
}
