import JSON

/// Identifies a call, so that its result can be delivered.
package struct CallID: Hashable, Sendable {
    package let number: Int
    package init(_ number: Int) { self.number = number }
}

/// Identifies a subscriber: the state behind one `subscribe` call of the application.
package struct SubscriberID: Hashable, Comparable, Sendable {
    package let number: Int
    package init(_ number: Int) { self.number = number }
    package static func < (left: SubscriberID, right: SubscriberID) -> Bool { left.number < right.number }
}

/// An action that the state machine asks its driver to take. Effects are executed in order.
package enum Effect: Sendable {
    /// Connect to a node. The driver fetches a token, reports `dialing` to the machine, and opens a WebSocket. Finally,
    /// the driver reports `opened` on success, or `closed` on failure.
    case connect(NodeURL)
    /// Close the socket, and report no more events from that socket to the machine.
    case disconnect
    /// Send a text frame.
    case send([UInt8])
    /// Fetch a token, then pass it to the machine as the input `authenticate`.
    case renewToken
    /// Return the result of a call. `nil` means that the call has no value.
    case completeCall(CallID, Result<JSONValue?, RoostError>)
    /// Deliver one part of a multi-part reply to the call that made the request.
    case reply(CallID, JSONValue)
    /// Deliver a message or another update to a subscriber.
    case deliver(SubscriberID, Delivery)
    /// Pass a request to a responder. `connection` is the number of the connection that delivered the request.
    case respond(SubscriberID, JSONView, connection: Int)
    /// Call the client's listeners.
    case emit(Notice)
}

/// What a subscriber receives.
package enum Delivery: Sendable {
    case event(Event)
    case gap(Gap)
    case presence(Presence)
    case typing([Member])
    /// The subscriber's cursor has changed, although no message was delivered.
    case cursorUpdated(CursorUpdate)
    /// A node has started or resumed delivery. `missed` counts the messages that were lost in the meantime.
    case resumed(isRecovered: Bool, missed: Int)
    /// The subscription has ended. The error is `nil` if the caller ended it.
    case ended(RoostError?)
}

/// A change to a subscriber's cursor.
package enum CursorUpdate: Sendable {
    /// The cursor advances to these offsets, keyed by topic.
    case advanced([String: Offsets])
    /// Replaces the subscriber's read position in a table. The position can move backwards if the client has
    /// reconnected to a node that lacks the latest writes. That node sends those writes once it has received them.
    case replaced(topic: String, Offsets)
    /// Removes these partitions of `topic` from the cursor.
    case removed(topic: String, partitions: [String])
}
