import ArgumentParser
import Foundation
import JSON
import RoostClient

/// `roost pub`: publishes one message, or each line of standard input.
struct PublishCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pub", abstract: "Publish messages.",
        discussion: "A message that is valid JSON is published as JSON, and any other text as a JSON string.")

    @Argument(help: "The topic.")
    var topic: String

    @Argument(help: "The message; - publishes each line of standard input.")
    var message = "-"

    @Option(help: "When a message counts as published: none, accepted, stored or replicated.")
    var ack = "accepted"

    @Option(help: "The key of the messages.")
    var key: String?

    @Option(help: "The event name of the messages.")
    var event: String?

    @Option(
        help: ArgumentHelp("An id for the message. A second message with this id is not published.", valueName: "id"))
    var messageID: String?

    @Flag(help: "Create the topic if it does not exist.")
    var create = false

    @OptionGroup var client: ClientOptions

    /// The maximum number of unacknowledged messages.
    private static let window = 256

    func validate() throws {
        guard ["none", "accepted", "stored", "replicated"].contains(ack) else {
            throw ValidationError("--ack must be none, accepted, stored or replicated.")
        }
        guard messageID == nil || message != "-" else {
            throw ValidationError("--message-id is for one message, so it cannot be used with standard input.")
        }
    }

    func run() async throws {
        let lines = InputLines(message == "-" ? nil : message, window: Self.window)
        try await withClient(client.addresses(), token: client.bearer) { roost in
            if create {
                do {
                    try await roost.createTopic(topic)
                } catch let error as RoostError where error.code == .topicExists {
                    try await warnAboutOtherOwner(at: roost)
                }
            }
            let (publications, sent) = AsyncStream<Publication>.makeStream()
            async let sending: Void = {
                defer { sent.finish() }
                for try await line in lines.stream { sent.yield(try publish(line, with: roost)) }
            }()
            for await publication in publications {
                let published = try await publication.published
                lines.acknowledged()
                if client.json { writeLine(published.json.view.bytes) }
            }
            try await sending
        }
    }

    /// Only warns, because several users may publish to a shared topic with `--create`.
    private func warnAboutOtherOwner(at roost: RoostClient) async throws {
        do {
            guard let owner = try await otherOwner(of: topic, at: roost) else { return }
            writeError("roost: topic \"\(topic)\" exists and belongs to the user \(owner.debugDescription)")
        } catch let error as RoostError {
            writeError("roost: topic \"\(topic)\" exists and may belong to another user: \(error.message)")
        }
    }

    private func publish(_ line: String, with roost: RoostClient) throws -> Publication {
        // Request an ack even with `--ack none`. Otherwise the command would not notice if the node refused the
        // message.
        let acknowledgement = ack == "none" ? .accepted : Acknowledgement(rawValue: ack) ?? .accepted
        return try roost.enqueue(
            topic, (try? JSONValue(parsing: line)) ?? .text(line), acknowledgement: acknowledgement, event: event,
            key: key, messageID: messageID)
    }
}

/// Supplies the messages to publish: either a single message or the lines of standard input. Reading pauses while too
/// many messages are unacknowledged.
final class InputLines: Sendable {
    let stream: AsyncThrowingStream<String, any Error>
    private let semaphore: DispatchSemaphore

    init(_ single: String?, window: Int) {
        // Start at 0 and signal `window` times. Dispatch crashes if a semaphore is freed while its value is below the
        // initial value.
        let semaphore = DispatchSemaphore(value: 0)
        for _ in 0..<window { semaphore.signal() }
        self.semaphore = semaphore
        let (stream, continuation) = AsyncThrowingStream<String, any Error>.makeStream()
        self.stream = stream
        if let single {
            continuation.yield(single)
            continuation.finish()
            return
        }
        Thread {
            var number = 0
            var input = StandardInput()
            while let bytes = input.nextLine() {
                number += 1
                guard let line = String(validating: bytes, as: UTF8.self) else {
                    return continuation.finish(
                        throwing: CommandFailure.refused(
                            code: "INVALID_MESSAGE",
                            message: "line \(number) of standard input is not UTF-8; the lines before it were sent"))
                }
                semaphore.wait()
                continuation.yield(line)
            }
            continuation.finish()
        }.start()
    }

    /// Records an acknowledgement, which allows one more line to be sent.
    func acknowledged() { semaphore.signal() }
}

/// Reads standard input line by line. Returns raw bytes, because a line might be invalid UTF-8.
private struct StandardInput {
    private var held: [UInt8] = []
    private var first = 0
    private var isEnded = false

    /// The next line without its line break; nil at the end of the input.
    mutating func nextLine() -> [UInt8]? {
        var searched = first
        while true {
            if let end = held[searched...].firstIndex(of: UInt8(ascii: "\n")) {
                defer { first = end + 1 }
                return Array(held[first..<end])
            }
            searched = held.count
            guard !isEnded else {
                defer { first = held.count }
                return first < held.count ? Array(held[first...]) : nil
            }
            held.removeFirst(first)
            searched -= first
            first = 0
            fill()
        }
    }

    private mutating func fill() {
        var chunk = [UInt8](repeating: 0, count: 65_536)
        let count = read(STDIN_FILENO, &chunk, chunk.count)
        if count > 0 { held.append(contentsOf: chunk[..<count]) } else { isEnded = count == 0 || errno != EINTR }
    }
}
