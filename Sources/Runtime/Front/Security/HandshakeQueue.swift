/// Decides which TLS connection of a loop may run the next expensive step, such as a part of a handshake. Also decides
/// when the loop must pause this work to serve its other sockets.
///
/// Client addresses take turns, so one address cannot delay the others by more than a few steps. A handshake counts as
/// *answered* once the node has sent anything to the client. Answered handshakes have priority over new ones.
/// Otherwise, when many clients reconnect at once, an answered handshake would wait behind all new ones and time out.
/// The work already done for it would be wasted.
///
/// Each connection is in the queue at most once. A closed connection is removed only when it reaches the front of the
/// queue. That takes a bounded time, because each handshake ahead of it either runs or times out.
package struct HandshakeQueue<Address: Hashable, Connection> {
    /// How long a loop works on handshakes before it serves its other sockets: 2 ms.
    package static var turnLength: Duration { .milliseconds(2) }
    /// How many steps of answered handshakes the loop runs for each step of a new handshake. This gives answered
    /// handshakes priority. A handshake is *answered* once the node has sent anything to the client.
    package static var answeredPerNew: Int { 3 }

    private var new = RoundRobin<Address, Connection>()
    private var answered = RoundRobin<Address, Connection>()
    private var answeredInARow = 0
    private var spent = Duration.zero

    package init() {}

    /// - Parameter isAnswered: whether the node has already sent something on this connection.
    package mutating func append(_ connection: Connection, from address: Address, isAnswered: Bool) {
        if isAnswered { answered.append(connection, from: address) } else { new.append(connection, from: address) }
    }

    /// Removes and returns the next open connection. Closed connections ahead of it are discarded. Returns nil while
    /// the loop must pause its handshakes.
    package mutating func next(isOpen: (Connection) -> Bool) -> Connection? {
        guard spent < Self.turnLength else { return nil }
        if answeredInARow < Self.answeredPerNew, let connection = answered.next(where: isOpen) {
            answeredInARow += 1
            return connection
        }
        answeredInARow = 0
        return new.next(where: isOpen) ?? answered.next(where: isOpen)
    }

    /// Records how long the loop spent on one step of a handshake. Returns true if the loop must now pause its
    /// handshakes. In that case, the caller must call ``endPause()`` later.
    package mutating func count(_ time: Duration) -> Bool {
        spent += time
        return spent >= Self.turnLength
    }

    package mutating func endPause() { spent = .zero }
}
