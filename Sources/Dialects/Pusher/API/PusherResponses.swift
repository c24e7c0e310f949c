import JSON
import Model

/// Encodes the response bodies of Pusher's HTTP API.
package enum PusherResponses {
    package static let empty = Array("{}".utf8)

    package static func error(_ error: PusherError) -> [UInt8] {
        JSONWriter.object { $0.field("error", error.message) }
    }

    package static func channels(_ states: [PusherChannelState]) -> [UInt8] {
        JSONWriter.object { body in
            body.object("channels") { channels in
                for state in states { channels.object(state.channel.name, state.writeCounts) }
            }
        }
    }

    static func batch(_ states: [PusherChannelState]) -> [UInt8] {
        JSONWriter.object { $0.array("batch", of: states) { $0.object($1.writeCounts) } }
    }

    /// - Parameter cached: the channel's cached event; nil if there is none.
    package static func channel(_ state: PusherChannelState, cached: Record?, at now: WallTime) -> [UInt8] {
        JSONWriter.object { body in
            body.key("occupied")
            body.bool(state.subscriptions > 0)
            state.writeCounts(to: &body)
            guard state.attributes.contains(.cache) else { return }
            body.key("cache")
            guard let cached, let message = cached.message else { return body.null() }
            body.object { cache in
                cache.field("data", PusherFrames.data(of: message))
                cache.field("ttl", Int((PusherCacheSearch.lifetime - (now - cached.time.wall)).components.seconds))
            }
        }
    }

    package static func users(_ list: PresenceList) -> [UInt8] {
        JSONWriter.object { body in
            body.array("users", of: list.pusherMembers) { users, member in
                users.object { $0.field("id", member.user) }
            }
        }
    }
}

/// A channel's cluster-wide subscription and user counts, and the attributes that the request asked for.
package struct PusherChannelState: Sendable {
    package let channel: PusherChannel
    package let attributes: Set<PusherAttribute>
    package var subscriptions = 0
    package var users = 0

    package init(_ channel: PusherChannel, _ attributes: Set<PusherAttribute>) {
        self.channel = channel
        self.attributes = attributes
    }

    fileprivate func writeCounts(to writer: inout JSONWriter) {
        if attributes.contains(.userCount), channel.kind == .presence { writer.field("user_count", users) }
        if attributes.contains(.subscriptionCount) { writer.field("subscription_count", subscriptions) }
    }
}
