import JSON
import Model

/// Manages the topics that mirror the database tables: creates them, and reads their rows for comparison with the
/// database.
struct FedTopics: Sendable {
    let client: RESTClient

    /// Creates the topic for a database table, unless the topic exists. Throws if the existing topic is not of the kind
    /// `table`.
    func prepare(_ topic: TopicName) async throws(CommandFailure) {
        var writer = JSONWriter()
        writer.beginObject()
        for (name, value): (StaticString, String) in [("name", topic.text), ("kind", "table")] {
            writer.key(name)
            writer.string(value)
        }
        writer.endObject()
        do throws(CommandFailure) {
            _ = try await client.call(.POST, "/api/v1/topics", body: writer.bytes)
        } catch {
            guard case .refused(code: "TOPIC_EXISTS", _) = error else { throw error }
            try await checkTable(topic)
        }
    }

    /// Throws unless the topic still exists, and is of the kind `table`.
    func checkTable(_ topic: TopicName) async throws(CommandFailure) {
        let kind: String?
        do throws(CommandFailure) {
            kind = try await client.call(.GET, "/api/v1/topics/\(pathSegment(topic.text))")["kind"]?.string
        } catch {
            guard case .refused(code: "TOPIC_NOT_FOUND", _) = error else { throw error }
            throw .configuration(
                "topic \"\(topic)\" no longer exists, and may have been private: create it again as a table, "
                    + "or use --recreate-topics to give it the default permissions")
        }
        guard kind == "table" else {
            throw .configuration(
                "topic \"\(topic)\" exists and is not a table: use another --topic-prefix, or delete the topic")
        }
    }

    /// Reads a topic and returns a hash of each row, indexed by the row's key. The chance of a hash collision is 2⁻⁶⁴
    /// per comparison.
    func rows(of topic: TopicName) async throws(CommandFailure) -> [String: Int] {
        var rows: [String: Int] = [:]
        var since = "beginning"
        while true {
            let page = try await client.call(
                .GET, "/api/v1/tables/\(pathSegment(topic.text))?limit=1000&since=\(pathSegment(since))")
            for row in page["rows"]?.elements() ?? [] {
                guard let key = row["key"]?.string, let data = row["data"] else {
                    throw .broken("the node returned a row without \"key\" or \"data\"")
                }
                rows[key] = Array(data.bytes).hashValue
            }
            guard page["more"]?.bool == true, let cursor = page["cursor"] else { return rows }
            since = String(decoding: cursor.bytes, as: UTF8.self)
        }
    }
}
