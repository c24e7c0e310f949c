import Broker

/// Counts a client's messages that give the broker no work, such as empty messages, invalid messages and pings.
///
/// These messages can be very short, but most of them need a reply, so a client could cheaply keep the node busy. In
/// every protocol, they therefore count towards the rate limit. After a few hundred of them, the connection also yields
/// to other connections.
package struct NoOpMessages {
    /// How many of these messages a connection handles before it yields to other connections.
    package static let turnLimit = 256

    private var count = 0
    /// The number of messages that still have to be charged to the rate limit. See ``drainCharges()``.
    private var uncharged = 0

    package init() {}

    /// Whether the connection must yield to other connections.
    package var isTurnOver: Bool { count >= Self.turnLimit }

    /// Counts a client's message if it gave the broker no work. `requests` is what the message was translated to. Each
    /// ping or refusal in the list adds one to the count. An empty list also adds one.
    package mutating func note(_ requests: [Request]) {
        if requests.isEmpty { noteWithoutRequest() }
        for request in requests { note(request) }
    }

    /// Counts a client's message if it gave the broker no work. `steps` is what the message was translated to.
    package mutating func note(_ steps: [DialectStep]) {
        var hasRequest = false
        for step in steps {
            switch step {
            case .request(let request), .requestOn(_, let request):
                note(request)
                hasRequest = true
            case .logIn: hasRequest = true
            case .open, .end, .send, .sendBinary, .close, .wake, .setReading, .updateEncoding: break
            }
        }
        if !hasRequest { noteWithoutRequest() }
    }

    /// Counts a client's binary message if it gave the broker no work. A non-empty message that produced no `steps` is
    /// not counted, because it may be only part of a packet. MQTT.js, for example, sends one packet in several
    /// messages.
    package mutating func note(_ steps: [DialectStep], forBinaryOf size: Int) {
        if size == 0 || !steps.isEmpty { note(steps) }
    }

    /// Returns how many messages the caller must charge to the rate limit, and resets that number. These messages
    /// caused no request, so the broker has not charged them itself.
    package mutating func drainCharges() -> Int { exchange(&uncharged, with: 0) }

    private mutating func note(_ request: Request) {
        switch request.command {
        case .ping, .refuse: count += 1
        default: break
        }
    }

    private mutating func noteWithoutRequest() {
        count += 1
        uncharged += 1
    }
}
