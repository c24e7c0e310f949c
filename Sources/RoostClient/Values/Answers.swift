import Foundation
import JSON

/// The result of a publish: the message's id, partition and offset.
public struct Published: Sendable {
    /// The node's whole response. Empty for a message that was published with ``Acknowledgement/unacknowledged``.
    public let json: JSONValue

    /// The message's id, unique in the cluster.
    public var id: String { json["id"]?.string ?? "" }
    /// The partition of the message.
    public var partition: String { json["partition"]?.string ?? "" }
    /// The message's number in its partition, starting at 1. It is 0 if the message was published with
    /// ``Acknowledgement/unacknowledged``, because the node then sends no response.
    public var offset: UInt64 { json.view["offset"]?.unsigned ?? 0 }
    /// How durably the message was stored when the node responded.
    public var acknowledgement: Acknowledgement { json["ack"]?.string.flatMap(Acknowledgement.init) ?? .unacknowledged }
}

/// How durably a message must be stored before the publish returns.
public enum Acknowledgement: String, Sendable, CaseIterable {
    /// The message was written to the socket. It may get lost.
    case unacknowledged = "none"
    /// A node has received the message and keeps it in memory.
    case accepted
    /// The message is on the disk of a node.
    case stored
    /// The message is on disk on a majority of the nodes that replicate it.
    case replicated
}

/// A page of a topic's history.
public struct Page: Sendable {
    /// The messages, oldest first.
    public let messages: [Event]
    /// Whether there are more messages.
    public let hasMore: Bool
    /// The position at which the next page starts. Pass it as `since` to get that page. It is `nil` if you requested
    /// this page with `before`.
    public let cursor: Cursor?

    init(_ data: JSONValue) {
        messages = data["messages"]?.view.elements().compactMap { Event($0) } ?? []
        hasMore = data["more"]?.bool ?? false
        cursor = data["cursor"].map { Cursor($0) }
    }
}

/// How many messages a topic keeps. `nil` means no limit.
public struct Retention: Sendable, Equatable {
    /// The maximum number of messages.
    public var messages: Int?
    /// The maximum total size in bytes.
    public var bytes: Int?
    /// The maximum age.
    public var age: Duration?

    /// Creates limits for the number, total size and age of messages.
    public init(messages: Int? = nil, bytes: Int? = nil, age: Duration? = nil) {
        self.messages = messages
        self.bytes = bytes
        self.age = age
    }

    var value: JSONValue {
        JSONValue { writer in
            writer.beginObject()
            for (name, limit) in [
                ("messages", messages), ("bytes", bytes), ("seconds", age.map { Int($0.components.seconds) }),
            ] {
                guard let limit else { continue }
                writer.key(name)
                writer.integer(Int64(limit))
            }
            writer.endObject()
        }
    }
}

/// A client that is present in a topic. A user with several connections counts as several members.
public struct Member: Sendable, Equatable {
    /// The ``Session/sessionID`` of the connection.
    public let connection: String
    /// The user; empty if anonymous.
    public let user: String
    /// The node that the member is connected to.
    public let node: String
    /// The state that the member has set; `nil` if it has set none.
    public let state: JSONValue?

    init(_ value: JSONView) {
        connection = value["connection"]?.string ?? ""
        user = value["user"]?.string ?? ""
        node = value["node"]?.string ?? ""
        state = value["state"].map(JSONValue.init)
    }
}

/// A presence update for a topic: who the members are now, and what has changed since the previous update.
public struct Presence: Sendable, Equatable {
    /// All members, in the order in which they joined. Empty if there are more than 200.
    public var members: [Member]
    /// The number of members.
    public var count: Int
    /// The members that have joined.
    public var joined: [Member] = []
    /// The members that have left.
    public var left: [Member] = []
    /// The members that have changed their state.
    public var changed: [Member] = []
}

/// A session on a node.
public struct Session: Sendable, Equatable {
    /// The node's description of the session, as raw JSON.
    public let json: JSONValue
    /// The address of the node.
    public let address: String

    /// The session's id, unique in the cluster.
    public var sessionID: String { json["sessionId"]?.string ?? "" }
    /// The node's name.
    public var node: String { json["node"]?.string ?? "" }
    /// The cluster's name.
    public var cluster: String { json["cluster"]?.string ?? "" }
    /// The authenticated user; empty if anonymous.
    public var user: String { json["user"]?.string ?? "" }
    /// The user's groups.
    public var groups: [String] { json["groups"]?.elements.compactMap(\.string) ?? [] }
    /// When the token expires; `nil` if it does not.
    public var expiresAt: Date? { json["expires_at"]?.string.flatMap { Date(roost: $0) } }
}

/// The end of a connection, or a failed attempt to connect.
public struct Disconnection: Sendable, Equatable {
    /// The WebSocket close code. It is 1006 if there was no close frame.
    public let code: Int
    /// The human-readable reason.
    public let reason: String
    /// The address of the node.
    public let address: String
    /// The node's name; `nil` if there was no session yet.
    public let node: String?
    /// The delay before the client tries to connect again; `nil` if it will not try again.
    public let retryIn: Duration?
}

/// The state of a client.
public enum ConnectionState: Sendable, Equatable {
    /// The client is connecting to a node. Calls made in this state wait for the connection.
    case connecting
    /// The client is connected.
    case connected(Session)
    /// The token was refused. The client is waiting for a new token.
    case unauthorized
    /// The client is closed.
    case closed
}

/// Something that happens to a client, other than the result of a call.
public enum Notice: Sendable {
    /// The client has a new state.
    case state(ConnectionState)
    /// A connection has ended, or could not be opened.
    case disconnected(Disconnection)
    /// A subscription has lost messages.
    case gap(Gap)
    /// The token expires within 30 seconds, at this time. If there is a token provider, the client fetches a new token
    /// automatically.
    case expiring(Date)
    /// A background error: an error that was not caused by a particular call.
    case error(RoostError)
}
