import JSON

/// Identifies a call, so that its result can be delivered.
package struct CallID: Hashable, Sendable {
    package let number: Int
    package init(_ number: Int) { self.number = number }
}

/// Identifies one of the caller's subscriptions.
package struct FollowerID: Hashable, Comparable, Sendable {
    package let number: Int
    package init(_ number: Int) { self.number = number }
    package static func < (left: FollowerID, right: FollowerID) -> Bool { left.number < right.number }
}

/// An action that the state machine asks its driver to take. Effects are executed in order.
package enum Effect: Sendable {
    /// Fetch a token, pass the input `dialing` to the machine, and open a WebSocket. Then pass `opened` with the token,
    /// or `closed` if the attempt failed.
    case connect(NodeURL)
    /// Close the socket, and send no more inputs for it.
    case disconnect
    /// Send a text frame.
    case send([UInt8])
    /// Fetch a token, then send the input `authenticate`.
    case renewToken
    /// Return the result of a call. `nil` means that the call has no value.
    case settle(CallID, Result<JSONValue?, RoostError>)
    /// Deliver a part of the reply to a request.
    case reply(CallID, JSONValue)
    /// Deliver something to a subscription.
    case tell(FollowerID, Delivery)
    /// Pass a request to a responder. `connection` is the number of the connection that delivered the request.
    case respond(FollowerID, JSONView, connection: Int)
    /// Notify the client's observers.
    case notify(Notice)
}

/// What a subscription receives.
package enum Delivery: Sendable {
    case event(Event)
    case gap(Gap)
    case presence(Presence)
    case typing([Member])
    /// The subscription's position has changed without a message.
    case moved(Movement)
    /// A node has started or resumed delivery. `missed` is the number of messages lost since the last position.
    case resumed(isRecovered: Bool, missed: Int)
    /// The subscription has ended. The error is `nil` if the caller ended it.
    case ended(RoostError?)
}

/// A change of a subscription's position.
package enum Movement: Sendable {
    /// The position advances to these offsets, keyed by topic.
    case advanced([String: Offsets])
    /// The position is reset to these offsets, which may be lower. This happens if a node is missing some versions of a
    /// table's rows. The node resends those versions once it has them.
    case replaced(topic: String, Offsets)
    /// The subscription forgets its offsets in these partitions.
    case forgotten(topic: String, partitions: [String])
}
