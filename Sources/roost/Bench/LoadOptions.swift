import ArgumentParser
import Foundation

/// The options shared by all scenarios.
struct LoadOptions: ParsableArguments {
    @OptionGroup var client: ClientOptions

    @Option(help: "The size of a message in bytes, \(MessageMarker.smallest) to 65536.")
    var size = 128

    @Option(help: "How many seconds to measure.")
    var seconds = 5.0

    @Option(help: "How many messages to publish and measure, instead of --seconds.")
    var messages: Int?

    @Option(help: "How many seconds to run the same load before measuring.")
    var warmUp = 1.0

    @Option(help: "How many seconds to wait without receiving anything; messages still missing then count as lost.")
    var timeout = 10.0

    @Option(help: "How many connections to open at the same time.")
    var atOnce = 256

    @Option(
        name: .customLong("server-pid"),
        help: "The id of a server process on this machine whose CPU and memory to report; may be given several times.")
    var serverPID: [Int32] = []

    @Option(
        name: .customLong("protocol"),
        help: "The broker's protocol over WebSocket: live (Roost), mqtt, nats, or plain (a path for each topic).")
    var protocolName = "live"

    @Option(help: "For --protocol plain: the path for publishing; {topic} stands for the topic.")
    var publishPath = "/pub/{topic}"

    @Option(help: "For --protocol plain: the path for subscribing.")
    var subscribePath = "/sub/{topic}"

    @Option(help: "For --protocol live: the durability of the topics, disk or memory.")
    var durability = "disk"

    @Flag(
        name: .customLong("subscribe-in-url"),
        help: "For --protocol live: subscribe in the URL instead of with a request, which saves a round trip.")
    var subscribesInURL = false

    func validate() throws {
        guard (MessageMarker.smallest...65_536).contains(size) else {
            throw ValidationError("--size must be \(MessageMarker.smallest) to 65536 bytes.")
        }
        for (name, value) in [("seconds", seconds), ("timeout", timeout)] {
            guard (0.1...86_400).contains(value) else { throw ValidationError("--\(name) must be 0.1 to 86400.") }
        }
        guard (0...3_600).contains(warmUp) else { throw ValidationError("--warm-up must be 0 to 3600 seconds.") }
        guard atOnce > 0 else { throw ValidationError("--at-once must be at least 1.") }
        guard messages.map({ $0 > 0 }) ?? true else { throw ValidationError("--messages must be at least 1.") }
        guard ["live", "mqtt", "nats", "plain"].contains(protocolName) else {
            throw ValidationError("--protocol must be live, mqtt, nats or plain.")
        }
        guard ["disk", "memory"].contains(durability) else {
            throw ValidationError("--durability must be disk or memory.")
        }
    }

    /// The protocol to use with the broker.
    var wireProtocol: any LoadProtocol {
        switch protocolName {
        case "mqtt": MQTTProtocol()
        case "nats": NATSProtocol()
        case "plain": PlainProtocol(publishPath: publishPath, subscribePath: subscribePath)
        default: LiveProtocol(durability: durability, subscribesInURL: subscribesInURL)
        }
    }

    /// When to stop publishing.
    var end: LoadEnd { messages.map(LoadEnd.messages) ?? .after(.seconds(seconds)) }

    /// Builds the settings of the load test. Publishers and subscribers are both distributed over all addresses.
    func settings() throws(CommandFailure) -> LoadSettings {
        let addresses = try client.addresses()
        guard !addresses.contains(where: \.isSecure) else {
            throw .configuration("roost bench does not support TLS: use http:// or ws:// addresses")
        }
        return LoadSettings(
            publisherAddresses: addresses, subscriberAddresses: addresses, token: client.bearer,
            wireProtocol: wireProtocol,
            messageSize: size, atOnce: atOnce, timeout: .seconds(timeout))
    }

    /// Prints the report. If messages were lost, repeated or out of order, throws an error with exit status 65.
    func conclude(_ report: LoadReport) throws(CommandFailure) {
        if client.json {
            writeLine(report.json)
        } else {
            for line in report.lines { writeLine(line) }
        }
        if let complaint = report.complaint { throw .guaranteeViolated(complaint) }
    }
}

/// The options for the rate of publishing.
struct PacingOptions: ParsableArguments {
    @Option(
        help:
            "How many messages are in flight: the next one is published when every subscriber has received one of them."
    )
    var inFlight = 1

    @Option(
        help:
            "Publish this many messages per second, regardless of --in-flight. Latency is measured from the time when a message was due."
    )
    var rate: Double?

    func validate() throws {
        guard (1...65_536).contains(inFlight) else { throw ValidationError("--in-flight must be 1 to 65536.") }
        guard rate.map({ (0.01...10_000_000).contains($0) }) ?? true else {
            throw ValidationError("--rate must be 0.01 to 10000000 messages a second.")
        }
    }

    var pacing: LoadPacing { rate.map(LoadPacing.rate) ?? .window(inFlight) }

    /// Text for the report: either the publish rate, or the number of messages in flight.
    var words: String { rate.map { "\($0) a second" } ?? "\(inFlight) in flight" }
}
