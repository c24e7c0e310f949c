import Broker
import JSON
import Model

/// Parses the subscription in a URL such as `/live?topics=a,b&since=last:10`.
enum LiveURL {
    /// The responses look as if the client had sent `subscribe` with the id `"url"`.
    private static let reference = RequestReference(id: Array(#""url""#.utf8), method: "subscribe")

    /// Returns the request for the decoded query parameters; nil if both are missing. Invalid parameters result in a
    /// `.refuse` request.
    static func request(topics: String?, since: String?, isAuthenticated: Bool) -> Request? {
        guard topics != nil || since != nil else { return nil }
        guard isAuthenticated else { return Request(reference: reference, command: .refuse(.authenticationRequired)) }
        do throws(Refusal) {
            let subscribe = Command.Subscribe(filters: try filters(topics), since: try start(since))
            return Request(reference: reference, command: .subscribe(subscribe))
        } catch {
            return Request(reference: reference, command: .refuse(error))
        }
    }

    private static func filters(_ topics: String?) throws(Refusal) -> [TopicFilter] {
        guard let topics, !topics.isEmpty else {
            throw .invalidMessage("\"topics\" is missing or empty; it must name a topic, or several as a,b")
        }
        let limit = LiveAttributes.filterLimit
        let texts = try topics.parts(upTo: limit) { "\"topics\" names \($0) topics; it may name at most \(limit)" }
        return try texts.map(LiveAttributes.filter)
    }

    private static func start(_ since: String?) throws(Refusal) -> Command.Since? {
        guard let since, !since.isEmpty else { return nil }
        if since.utf8.first == UInt8(ascii: "{") { return try LiveCursors.since(try json(since)) }
        if let start = try EventStreamStart.named(since) { return .start(start) }
        do throws(FormatError) {
            return .start(.cursor(try Cursor(compactText: since)))
        } catch {
            throw .invalidMessage(
                "\"since\" is \"\(since.excerpt())\"; it must be beginning, last:N, an ISO 8601 time or a cursor")
        }
    }

    private static func json(_ since: String) throws(Refusal) -> JSONView {
        do throws(JSONError) {
            return try JSONView(parsing: Array(since.utf8))
        } catch {
            throw .invalidMessage("\"since\" is not valid JSON: \(error.description)")
        }
    }
}
