import Broker
import JSON
import Model

/// Translates natural-language questions into SQL. The operator provides a program that answers requests on the topic
/// `$query/translate`.
///
/// The request is `{"question","schema"?}`. The reply has one of three forms: `{"sql": …}`, the SQL as a plain JSON
/// string, or `{"error": …}`. The query runs with the permissions of the user who asked.
enum SQLatteTranslation {
    /// The timeout of a translation.
    private static let timeout: Duration = .seconds(30)

    static func command(_ question: String, schema: String?) -> Command {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("question")
        writer.string(question)
        if let schema {
            writer.key("schema")
            writer.string(schema)
        }
        writer.endObject()
        return .request(Command.Ask(topic: .translations, payload: writer.bytes, timeout: timeout))
    }

    /// Returns the SQL in a translator's reply.
    static func sql(_ answer: [UInt8]) throws(Refusal) -> String {
        guard let view = try? JSONView(parsing: answer) else {
            throw .queryWrong("the translator did not answer the question")
        }
        if let error = view["error"]?.string {
            throw .queryWrong("the translator could not translate the question: \(error)")
        }
        guard let sql = view.string ?? view["sql"]?.string else {
            throw .queryWrong("the translator's reply has no SQL; it must be {\"sql\": …} or {\"error\": …}")
        }
        return sql
    }

    /// Returns the error that the client gets when a translation is refused. SQLatte's users do not know about topics.
    /// So if the topic `$query/translate` is missing or has no responder, the error says "no translator is connected".
    static func refusal(_ refusal: Refusal) -> Refusal {
        switch refusal {
        case .topicUnknown, .requestFailed(.nobody):
            .notSupported(
                "no translator is connected; send SQL, or connect a program that answers requests on the topic "
                    + "\"\(TopicName.translations)\"")
        default: refusal
        }
    }
}
