import ArgumentParser
import JSON
import RoostClient
import Synchronization

/// `roost sub`: subscribes to topics and writes each message on a separate line.
struct SubscribeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "sub", abstract: "Subscribe to topics and print their messages.",
        discussion: """
            If the node fails, the command connects to the next --url and continues where it was. Without --json, it \
            prints only the data of each message, and strings without quotes.
            """)

    @Argument(help: "Topics or filters, such as chat/+ or sensors/#.")
    var topics: [String]

    @Option(
        help: ArgumentHelp(
            "Where to start: beginning, last:N, an ISO 8601 time, or a cursor. (default: now)", valueName: "position"))
    var since: String?

    @Option(help: "Join this queue group. Each message goes to one member of the group.")
    var group: String?

    @Flag(help: "With --group: acknowledge each message after it is printed. Unacknowledged ones go to another member.")
    var ack = false

    @Option(help: "Exit after this many messages.")
    var count: Int?

    @OptionGroup var client: ClientOptions

    func validate() throws {
        guard !topics.isEmpty else { throw ValidationError("Give at least one topic.") }
        if ack, group == nil { throw ValidationError("--ack needs --group.") }
        if group != nil, since != nil { throw ValidationError("--since cannot be used with --group.") }
        if let count, count < 1 { throw ValidationError("--count must be at least 1.") }
    }

    func run() async throws {
        let progress = Progress(remaining: count)
        try await withClient(client.addresses(), token: client.bearer, .untilConnected) { roost in
            try await withThrowingTaskGroup { group in
                for (index, topic) in topics.enumerated() {
                    group.addTask { try await follow(topic, after: topics[..<index], with: roost, progress) }
                }
                // Stop as soon as one subscription has ended. That happens when `--count` messages have been printed.
                _ = try await group.next()
                group.cancelAll()
            }
        }
    }

    private func follow(
        _ topic: String, after others: ArraySlice<String>, with roost: RoostClient, _ progress: Progress
    ) async throws {
        let subscription =
            if let group {
                try await roost.consume(topic, group: group, acknowledges: ack)
            } else {
                try await roost.subscribe(topic, since: since.map(start))
            }
        let gaps = Task {
            for await gap in subscription.gaps { writeError("roost: messages were lost: \(gap.json)") }
        }
        defer { gaps.cancel() }
        for try await event in subscription {
            // Print each message only once: if several filters match it, the subscription for the first filter prints
            // it.
            if others.contains(where: { topicMatches($0, event.topic) }) { continue }
            // If `--count` messages have already been printed, stop. Do not acknowledge this message, so that another
            // member of the queue group receives it.
            guard progress.write({ write(event) }) else { return }
            if ack { try await acknowledge(event, of: subscription) }
            if progress.isFinished { return }
        }
    }

    private func acknowledge(_ event: Event, of subscription: Subscription) async throws {
        do {
            try await subscription.acknowledge(event)
        } catch let error as RoostError where error.code == .disconnected {
            // The connection was lost, so the message stays unacknowledged. Ignore the error: the broker can deliver
            // the message to another member of the queue group.
        }
    }

    /// Parses the value of `--since`: `beginning`, `last:N`, a time, or a cursor. A cursor is either a JSON object or a
    /// compact string.
    private func start(_ text: String) -> Start {
        if text.hasPrefix("last:"), let count = Int(text.dropFirst(5)) { return .last(count) }
        if text.hasPrefix("{"), let object = try? JSONValue(parsing: text) { return Start(object) }
        return text.contains(":") ? Start(["time": .text(text)]) : Start(.text(text))
    }

    private func write(_ event: Event) {
        if client.json { return writeLine(event.json.view.bytes) }
        let data = event.data.view
        writeLine(data.stringBytes ?? data.bytes)
    }

    /// Counts how many messages remain to be written, across all topics.
    private final class Progress: Sendable {
        private let remaining: Mutex<Int?>

        init(remaining: Int?) { self.remaining = Mutex(remaining) }

        var isFinished: Bool { remaining.withLock { $0 == 0 } }

        /// Calls `body` to print one message, and counts it towards `--count`. If that count has already been reached,
        /// does nothing and returns false.
        func write(_ body: () -> Void) -> Bool {
            remaining.withLock { remaining in
                guard remaining != 0 else { return false }
                body()
                remaining = remaining.map { $0 - 1 }
                return true
            }
        }
    }
}
