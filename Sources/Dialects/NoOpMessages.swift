import Broker

/// Counts a client's no-op messages: those that give the broker no work, such as pings and empty or invalid messages.
///
/// They are cheap to send, but most need a reply, so a client could use them to keep the node busy. To prevent that,
/// they count towards the rate limit, and the connection yields to other connections after a few hundred of them.
package struct NoOpMessages {
    /// How many of these messages a connection handles before it yields to other connections.
    package static let turnLimit = 256

    private var count = 0
    /// The number of messages that still have to be charged to the rate limit. See ``drainCharges()``.
    private var uncharged = 0

    package init() {}

    /// Whether the connection must yield to other connections.
    package var isTurnOver: Bool { count >= Self.turnLimit }

    /// Counts the no-ops in one message from the client. `requests` are the requests in that message. Each ping and
    /// each refused request is one no-op. A message without any requests is also one no-op.
    package mutating func note(_ requests: [Request]) {
        if requests.isEmpty { noteWithoutRequest() }
        for request in requests { note(request) }
    }

    /// Counts the no-ops in one message from the client. `steps` is what the protocol adapter returned for that
    /// message.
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

    /// Counts a client's binary message if it gives the broker no work.
    ///
    /// A message is not counted if it has bytes but produces no `steps`, because it may be the first part of a packet.
    /// MQTT.js, for example, splits one packet into several messages.
    package mutating func note(_ steps: [DialectStep], forBinaryOf size: Int) {
        if size == 0 || !steps.isEmpty { note(steps) }
    }

    /// Returns the number of messages to charge to the rate limit, and resets it. These messages never reached the
    /// broker, so the caller must charge them.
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
