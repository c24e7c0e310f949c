import Broker

/// Counts a client's no-op messages: those that give the broker no work, such as pings and empty or invalid messages.
///
/// They are cheap to send, but most need a reply, so a client could use them to keep the node busy. To prevent that,
/// they count towards the rate limit, and the connection yields to other connections after a few hundred of them.
package struct NoOpMessages {
    /// How many no-op messages, such as pings, a connection handles before it yields to other connections.
    package static let turnLimit = 256

    private var count = 0
    /// The number of messages that still have to be charged to the rate limit. See ``drainCharges()``.
    private var uncharged = 0

    package init() {}

    /// Whether the connection must yield to other connections.
    package var isTurnOver: Bool { count >= Self.turnLimit }

    /// Counts the no-ops in one client message, such as pings, which give the broker no work. `steps` is the protocol
    /// adapter's translation of the message.
    package mutating func note(_ steps: [DialectStep]) {
        var hasRequest = false
        for step in steps {
            switch step {
            case .request(let request), .requestOn(_, let request):
                note(request.command)
                hasRequest = true
            case .logIn, .yield: hasRequest = true
            case .open, .end, .send, .sendBinary, .close, .wake, .setReading, .updateEncoding, .discardWill: break
            }
        }
        if !hasRequest { noteWithoutRequest() }
    }

    /// Counts the no-ops (input that gives the broker no work, such as pings) in a client's binary message.
    ///
    /// A non-empty message that produces no `steps` is not counted, because it may be the first part of a packet.
    /// MQTT.js, for example, splits one packet into several messages.
    package mutating func note(_ steps: [DialectStep], forBinaryOf size: Int) {
        if size == 0 || !steps.isEmpty { note(steps) }
    }

    /// Returns how many messages the caller must charge to the rate limit, and resets the count to 0. The broker cannot
    /// charge these messages, because they contain no request and so never reach it.
    package mutating func drainCharges() -> Int { exchange(&uncharged, with: 0) }

    /// Counts a command if it is a ping or a refused request.
    package mutating func note(_ command: Command) {
        switch command {
        case .ping, .refuse: count += 1
        default: break
        }
    }

    /// Counts a message that contains no request.
    package mutating func noteWithoutRequest() {
        count += 1
        uncharged += 1
    }
}
