import Broker
import JSON
import Model

/// Encodes what the node sends to Pusher clients. Except in errors, `data` is a string that contains JSON.
enum PusherFrames {
    /// After this many seconds of silence, a client sends `pusher:ping`.
    private static let activityTimeout = 30
    /// The header that marks a client event. In a presence channel, its value is the sender's user id.
    static let senderHeader = ":pusher-sender"

    static let pong = frame("pusher:pong") { _ in }

    /// Whether only the node may send events with this name.
    static func isReserved(_ event: String) -> Bool {
        event.utf8.starts(with: "pusher:".utf8) || event.utf8.starts(with: "pusher_internal:".utf8)
    }

    static func established(_ socket: PusherSocketID) -> [UInt8] {
        frame("pusher:connection_established") { data in
            data.field("socket_id", socket.text)
            data.field("activity_timeout", activityTimeout)
        }
    }

    static func event(_ message: Message, in channel: String) -> [UInt8] {
        JSONWriter.object { frame in
            // A client of another protocol could publish an event with a name that Pusher reserves, and so pose as the
            // node. Rename such events.
            frame.field("event", isReserved(message.event) ? "new-message" : message.event)
            frame.field("channel", channel)
            frame.field("data", data(of: message))
            if let user = message.header(senderHeader), !user.isEmpty {
                frame.field("user_id", String(decoding: user, as: UTF8.self))
            }
        }
    }

    /// A message's payload as text. Binary payloads are in base64.
    static func data(of message: Message) -> String {
        message.contentType == .bytes ? base64Encode(message.payload) : String(decoding: message.payload, as: UTF8.self)
    }

    // MARK: Channels

    /// - Parameter members: nil unless the channel is a presence channel.
    static func subscribed(_ channel: String, members: [MemberIdentity]? = nil) -> [UInt8] {
        frame("pusher_internal:subscription_succeeded", in: channel) { data in
            guard let members else { return }
            data.object("presence") { presence in
                presence.field("count", members.count)
                presence.array("ids", of: members) { $0.string($1.user) }
                presence.object("hash") { hash in
                    for member in members {
                        hash.key(member.user)
                        hash.raw(member.state.isEmpty ? Message.null : member.state)
                    }
                }
            }
        }
    }

    static func memberAdded(_ entry: PresenceEntry, to channel: String) -> [UInt8] {
        frame("pusher_internal:member_added", in: channel) { data in
            data.field("user_id", entry.user)
            data.key("user_info")
            data.raw(entry.state.isEmpty ? Message.null : entry.state)
        }
    }

    static func memberRemoved(_ user: String, from channel: String) -> [UInt8] {
        frame("pusher_internal:member_removed", in: channel) { $0.field("user_id", user) }
    }

    static func subscriptionCount(_ count: Int, of channel: String) -> [UInt8] {
        frame("pusher_internal:subscription_count", in: channel) { $0.field("subscription_count", count) }
    }

    static func cacheMiss(_ channel: String) -> [UInt8] {
        JSONWriter.object { frame in
            frame.field("event", "pusher:cache_miss")
            frame.field("channel", channel)
        }
    }

    // MARK: Users

    static func signedIn(userData: [UInt8]) -> [UInt8] {
        frame("pusher:signin_success") { $0.field("user_data", String(decoding: userData, as: UTF8.self)) }
    }

    static func watchlist(_ users: [String], areOnline: Bool) -> [UInt8] {
        frame("pusher_internal:watchlist_events") { data in
            data.array("events", of: [users]) { events, users in
                events.object { event in
                    event.field("name", areOnline ? "online" : "offline")
                    event.array("user_ids", of: users) { $0.string($1) }
                }
            }
        }
    }

    // MARK: Errors

    static func error(_ message: String, code: PusherCode? = nil) -> [UInt8] {
        JSONWriter.object { frame in
            frame.field("event", "pusher:error")
            frame.object("data") { data in
                data.key("code")
                if let code { data.integer(Int64(code.rawValue)) } else { data.null() }
                data.field("message", message)
            }
        }
    }

    static func subscriptionError(_ error: PusherError, in channel: String) -> [UInt8] {
        JSONWriter.object { frame in
            frame.field("event", "pusher:subscription_error")
            frame.field("channel", channel)
            frame.object("data") { data in
                data.field("type", error.type)
                data.field("error", error.message)
                data.field("status", error.status)
            }
        }
    }

    private static func frame(_ event: String, in channel: String? = nil, data: (inout JSONWriter) -> Void) -> [UInt8] {
        let text = String(decoding: JSONWriter.object(data), as: UTF8.self)
        return JSONWriter.object { frame in
            frame.field("event", event)
            frame.field("channel", channel)
            frame.field("data", text)
        }
    }
}
