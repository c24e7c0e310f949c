import Broker

/// Counts the messages of a client that give the broker no work, such as empty messages, invalid messages and pings.
///
/// These messages can be very short, and most of them need a reply. So the connection counts them in the same way for
/// all protocols. They count towards the rate limit, and the connection yields to others after a few hundred.
package struct NoOpMessages {
    /// How many of these messages a connection handles before it yields to other connections.
    package static let turnLimit = 256

    private var count = 0
    /// The messages that caused no request, and that ``takeCharges()`` has not returned yet.
    private var uncharged = 0

    package init() {}

    /// Whether the connection must yield to other connections.
    package var isTurnOver: Bool { count >= Self.turnLimit }

    /// Counts a message that was translated to these requests.
    package mutating func note(_ requests: [Request]) {
        if requests.isEmpty { noteWithoutRequest() }
        for request in requests { note(request) }
    }

    /// Counts a message that resulted in these steps.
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

    /// Counts binary input that resulted in these steps. Input without any steps is not counted unless it is empty,
    /// because it can be a part of a packet. MQTT.js, for example, sends one packet in several messages.
    package mutating func note(_ steps: [DialectStep], forBinaryOf size: Int) {
        if size == 0 || !steps.isEmpty { note(steps) }
    }

    /// Returns how many messages the caller must charge to the rate limit. The broker counts only requests, so it has
    /// not seen these messages.
    package mutating func takeCharges() -> Int { exchange(&uncharged, with: 0) }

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
