import Broker
import Model

/// An action that a protocol handler asks its connection to take. Steps are carried out in order.
package enum DialectStep: Sendable {
    /// Run a request in the connection's main session.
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
    /// Call ``Dialect/stepsWhenDue()`` after a delay. Cancels any earlier `wake`.
    case wake(after: Duration)
    /// The handler has expensive work to do. Call ``Dialect/stepsAfterYield()`` as soon as the event loop has time for
    /// it. Until then, the handler gets only the messages that are already decoded. Must be the last step in its list.
    case yield
    /// Check a user's password. The reply is the same as for ``Command/authenticate(token:)``.
    indirect case logIn(user: String, password: String, RequestReference)
    /// Stop or resume reading from the client.
    case setReading(Bool)
    /// Tell the connection that ``Dialect/encoding`` has changed. Allowed only before the first subscription.
    case updateEncoding
    /// Discard the will of the connection's consumer at once, even if earlier requests are still waiting.
    case discardWill
}

/// Identifies a branch: an additional session on a connection. A branch has the connection's identity but its own read
/// positions.
///
/// Some protocols let a client subscribe to one topic several times, with different filters and start positions. They
/// open one branch per subscription, so that they know which subscription each event belongs to.
package struct BranchID: Hashable, Comparable, Sendable {
    package let rawValue: UInt32

    /// The maximum number of open branches (additional sessions) per connection. Each branch may buffer a page of
    /// history for a slow client.
    package static let limit = 100

    package init(rawValue: UInt32) {
        self.rawValue = rawValue
    }

    /// Returns the next free id. Ids wrap around, so this method must skip the ids of old branches that are still open.
    ///
    /// - Parameter isUsed: returns whether an id is taken. At most ``limit`` ids may be taken.
    package func next(skipping isUsed: (BranchID) -> Bool) -> BranchID {
        var next = self
        repeat { next = BranchID(rawValue: next.rawValue &+ 1) } while isUsed(next)
        return next
    }

    package static func < (left: BranchID, right: BranchID) -> Bool { left.rawValue < right.rawValue }
}
