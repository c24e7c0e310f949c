import JSON
import Model
import RoostClient

/// A row to publish.
struct FedRow: Sendable {
    let topic: TopicName
    let key: String
    /// The row as JSON; nil if it was deleted.
    let value: [UInt8]?
    /// The message id, which nodes use to detect duplicates.
    let messageID: String
}

/// Publishes rows to the first available node, and waits until all are acknowledged.
struct FeedPublisher: Sendable {
    let addresses: [ServerAddress]
    let token: String?
    let acknowledgement: String
    /// The users who may own the topics, besides the feed's own user.
    let trustedOwners: [String]

    /// The maximum size of a row's JSON in bytes. It is below a node's default message limit.
    static let rowLimit = 1_000_000

    /// - Throws: `.unreachable` if some rows were not acknowledged because of a connection failure or a temporary
    ///   error. The caller can safely publish all the rows again.
    func publish(_ rows: [FedRow]) async throws(CommandFailure) {
        try await withClient(addresses, token: token) { roost in
            // Check before every batch: a topic can be deleted, and another user can reuse its name.
            for topic in Set(rows.map { $0.topic.text }).sorted() { try await checkOwner(of: topic, at: roost) }
            let publications = rows.map { roost.enqueue(attributes(of: $0), as: $0.messageID) }
            for publication in publications {
                do {
                    _ = try await publication.published
                } catch let error as RoostError {
                    // The feed tried to delete a row that is not in the topic. This is harmless: the row was already
                    // deleted, or was never published.
                    if error.code == "ROW_NOT_FOUND" { continue }
                    guard Self.transient.contains(error.code) else { throw error }
                    throw CommandFailure.unreachable(error.description)
                }
            }
        }
    }

    /// Throws if the topic belongs to a user who must not get the rows.
    private func checkOwner(of topic: String, at roost: RoostClient) async throws {
        do {
            guard let owner = try await otherOwner(of: topic, at: roost), !trustedOwners.contains(owner) else { return }
            throw CommandFailure.configuration(
                "topic \"\(topic)\" belongs to the user \(owner.debugDescription), who could read its rows: "
                    + "use another --topic-prefix, or allow this with --trust-owner")
        } catch let error as RoostError where Self.transient.contains(error.code) {
            throw CommandFailure.unreachable(error.description)
        }
    }

    /// Errors after which a retry may succeed, on another node or later on the same one.
    private static let transient: Set<RoostError.Code> = [
        "INTERNAL_ERROR", "NOT_REPLICATED", "RATE_LIMIT_EXCEEDED", .timeout,
    ]

    private func attributes(of row: FedRow) -> JSONValue {
        JSONValue { writer in
            writer.beginObject()
            for (name, value): (StaticString, String) in [
                ("topicName", row.topic.text), ("key", row.key), ("messageId", row.messageID), ("ack", acknowledgement),
                ("source", "database"),
            ] {
                writer.key(name)
                writer.string(value)
            }
            writer.key("message")
            if let value = row.value { writer.raw(value) } else { writer.null() }
            writer.endObject()
        }
    }
}
