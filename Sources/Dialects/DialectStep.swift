import Broker
import Model

/// An action that a conversation asks its connection to take. Steps are carried out in order.
package enum DialectStep: Sendable {
    /// Run a request in the connection's own session.
    case request(Request)
    /// Open a branch: an additional session on the same connection.
    case open(BranchID, BranchForm)
    /// Run a request in a branch (an additional session). The request counts towards the connection's rate limit.
    case requestOn(BranchID, Request)
    /// Close a branch (an additional session). None of its events are sent after this.
    case end(BranchID)
    /// Send a text message.
    case send([UInt8])
    /// Send a binary message.
    case sendBinary([UInt8])
    /// Close the connection with a WebSocket close code and reason.
    case close(code: UInt16, reason: String)
    /// Call ``Dialect/stepsWhenDue()`` after a delay. Replaces the previous delay.
    case wake(after: Duration)
    /// Check a user's password. The reply is the same as for ``Command/authenticate(token:)``.
    indirect case logIn(user: String, password: String, RequestReference)
    /// Stop or resume reading from the client.
    case setReading(Bool)
    /// Use the new value of ``Dialect/encoding``. Allowed only before the first subscription.
    case updateEncoding
}

/// Identifies a branch within its connection.
///
/// A branch is an additional session on the same connection, with the same principal but its own cursors. Some
/// protocols let a client subscribe to a topic several times, with different filters and start positions. These
/// protocols use one branch per subscription, so that every event can name the subscription it belongs to.
package struct BranchID: Hashable, Comparable, Sendable {
    package let rawValue: UInt32

    /// The maximum number of open branches (additional sessions) per connection. Each branch may buffer a page of
    /// history for a slow client.
    package static let limit = 100

    package init(rawValue: UInt32) {
        self.rawValue = rawValue
    }

    /// Returns the next id that is not in use. The check is needed because ids wrap around, and a very old branch may
    /// still be open.
    ///
    /// - Parameter isUsed: must be true for at most ``limit`` ids.
    package func next(skipping isUsed: (BranchID) -> Bool) -> BranchID {
        var next = self
        repeat { next = BranchID(rawValue: next.rawValue &+ 1) } while isUsed(next)
        return next
    }

    package static func < (left: BranchID, right: BranchID) -> Bool { left.rawValue < right.rawValue }
}
