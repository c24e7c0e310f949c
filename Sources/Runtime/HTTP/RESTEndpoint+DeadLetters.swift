import Broker
import Dialects
import Hummingbird
import HummingbirdCore
import JSON
import Model
import WebSocket

/// `POST /api/v1/dead-letters/{topic}`: republishes dead letters to their original topic. The caller needs two rights:
/// reading the dead letters, and publishing to the original topic.
extension RESTEndpoint {
    /// How many dead letters are republished and synced to disk in one batch. The value stays well below the limit on
    /// pending requests per session.
    private static let batchSize = 50
    /// The user name under which a dead letter is published again. It must not be the name of the admin who asks for
    /// the retry. Otherwise a publisher could impersonate the admin, by making a message fail and waiting for the
    /// retry.
    private static let retryPublisher = "$retry"

    func retryDeadLetters(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let path = request.uri.path.dropFirst("/api/v1/dead-letters/".count)
        guard let name = percentDecoded(path.utf8),
            let letters = try RequestReading.topicName(name).deadLetters
        else {
            throw Refusal.invalidMessage(
                "the topic's name is not percent-encoded UTF-8, or is too long for the prefix \"$dead/\"")
        }
        let id = request.query("id")
        var page = try await deadLetters(in: letters, id, request, as: principal, context)
        // Skip dead letters that were stored without their payload. They cannot be published again, and they must not
        // block the other dead letters.
        page.messages.removeAll { Self.content(of: $0)?["omitted"] != nil }
        let action = AuditedAction(
            .retryDeadLetters, on: name, id.map { "the message \($0)" } ?? "\(page.messages.count) messages")
        try await recording(action, by: principal, context) {
            var rest = try page.messages.map { try Self.publish($0, deduplicates: id == nil) }[...]
            // The page and all commands stay in memory until the last batch is stored.
            let heldBytes = rest.reduce(Reply.byteCount(of: page.messages)) { $0 + $1.publishedBytes }
            while !rest.isEmpty {
                let commands = Array(rest.prefix(Self.batchSize))
                rest = rest.dropFirst(commands.count)
                let replies = await front(of: context).perform(
                    commands, as: principal, from: context.address, requestBytes: heldBytes)
                for case .refused(let refusal) in replies { throw refusal }
            }
        }
        return .success { writer in
            writer.beginObject()
            writer.key("topic")
            writer.string(name)
            writer.key("published")
            writer.integer(Int64(page.messages.count))
            writer.key("cursor")
            writer.cursor(page.cursor)
            writer.key("more")
            writer.bool(id == nil && page.more)
            writer.endObject()
        }
    }

    /// The dead letter with this id, or a page of dead letters if `id` is nil.
    private func deadLetters(
        in letters: TopicName, _ id: String?, _ request: Request, as principal: Principal, _ context: RoostContext
    ) async throws -> TopicPage {
        guard let id else {
            let command = try RequestReading.history(letters) { name in
                switch name {
                case "since": request.query(name) ?? "beginning"
                case "limit": request.query(name)
                default: nil
                }
            }
            return try await page(command, as: principal, context)
        }
        guard let stamp = MessageIdentifier.stamp(id) else {
            throw Refusal.invalidMessage("\"id\" is not a valid message id")
        }
        var history = Command.History(topic: letters, since: .time(stamp.time.wall), limit: 1_000)
        history.until = stamp.time.wall + .milliseconds(1)
        var page = try await page(.history(history), as: principal, context)
        page.messages = page.messages.filter { MessageIdentifier.text($0.record.origin, $0.record.time) == id }
        guard !page.messages.isEmpty else {
            throw Refusal.invalidMessage("no dead letter of the topic has this \"id\"")
        }
        return page
    }

    private func page(
        _ command: Command, as principal: Principal, _ context: RoostContext
    ) async throws -> TopicPage {
        switch await front(of: context).perform(command, as: principal, from: context.address) {
        case .history(_, let page): return page
        case .refused(let refusal): throw refusal
        default: throw Refusal.internal("the broker sent an unexpected reply")
        }
    }

    /// Parses a dead letter; nil if it is not JSON. It wraps a message, so it can nest deeper than a client's JSON may.
    private static func content(of letter: Sequenced) -> JSONView? {
        try? JSONView(parsing: letter.record.message?.payload ?? [], depthLimit: JSONView.maximumDepthLimit)
    }

    /// Creates the command that republishes the original message of a dead letter.
    ///
    /// - Parameter deduplicates: whether to set a message id, so that repeating the HTTP request does not publish the
    ///   message twice.
    private static func publish(_ letter: Sequenced, deduplicates: Bool) throws -> Command {
        guard let message = letter.record.message, let view = content(of: letter),
            let topic = view["topic"]?.string, let data = view["data"]
        else { throw Refusal.invalidMessage("a record in the dead-letter topic is not a dead letter") }
        var publish = Command.Publish(topic: try RequestReading.topicName(topic), payload: Array(data.bytes))
        publish.event = view["event"]?.string ?? publish.event
        try publish.setContent(data, encoding: view["encoding"], headers: view["headers"], isFromClient: false)
        publish.key = message.key
        publish.publisher = retryPublisher
        publish.deadLetterGeneration = message.generation
        publish.acknowledgement = .stored
        if deduplicates {
            publish.messageID = "again/\(MessageIdentifier.text(letter.record.origin, letter.record.time))"
        }
        return .publish(publish)
    }
}
