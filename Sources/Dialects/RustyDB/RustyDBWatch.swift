import Broker
import JSON
import Model

/// The conversation with a client that watches a RustyDB collection (a table in Roost).
///
/// The client receives each change as a `data` message whose `status` is `change`. The message includes a
/// `resumeToken`. When the client reconnects, it can put this token in the URL parameter `resume_token`. Any node then
/// continues after that change. Without a token, the client receives only new changes. The only message that a client
/// can send is `ping`.
package final class RustyDBWatchConversation: Dialect {
    package static let name = "RustyDBWatch"

    /// Each connection has its own resume tokens, so events are encoded separately for each connection.
    package let encoding = EventEncoding.none

    private let replies: RustyDBReplies
    private let collection: Result<TopicName, Refusal>
    private let start: Result<Cursor?, Refusal>
    private var cursor = Cursor()

    /// - Parameters:
    ///   - path: the request's path.
    ///   - query: the query string of the URL, not decoded.
    package init(_ context: ConversationContext, path: String, query: String) {
        replies = RustyDBReplies(clock: context.clock)
        collection = Self.topic(Self.collection(in: path) ?? "")
        start = Self.start(query)
    }

    /// Returns the name of the collection in `/api/v1/documents/collections/{name}/watch`, or `nil` for any other path.
    static func collection(in path: String) -> String? {
        let (head, tail) = ("/api/v1/documents/collections/", "/watch")
        guard path.hasPrefix(head), path.hasSuffix(tail), path.count > head.count + tail.count else { return nil }
        return String(path.dropFirst(head.count).dropLast(tail.count))
    }

    package var authenticationGate: AuthenticationGate? { nil }

    /// Counts about 64 bytes for each partition in the two cursors.
    package var heldBytes: Int {
        let startCount: Int = (try? start.get())?.offsets.count ?? 0
        return (startCount + cursor.offsets.count) * 64
    }

    package var deliveryStateBytes: Int { cursor.offsets.count * 64 }

    private static func topic(_ name: String) -> Result<TopicName, Refusal> {
        do throws(TopicNameError) { return .success(try TopicName(name)) } catch {
            return .failure(.invalidMessage(error.description))
        }
    }

    private static func start(_ query: String) -> Result<Cursor?, Refusal> {
        guard let token = DialectTable.parameter("resume_token", of: query), !token.isEmpty else {
            return .success(nil)
        }
        do throws(FormatError) { return .success(try Cursor(compactText: String(token))) } catch {
            return .failure(.invalidMessage("\"resume_token\" is invalid; it must be the \"resumeToken\" of a change"))
        }
    }

    // MARK: To the core

    package func initialRequests() -> [Request] {
        do throws(Refusal) {
            let (topic, start) = (try collection.get(), try start.get())
            // Read one row to check that the topic is a table. If it is not, this request fails.
            var rows = Command.History(topic: topic, since: .beginning, limit: 1)
            rows.rowsOnly = true
            // This filter exists only to make the broker encode each event separately for this connection. Without a
            // filter, subscribers share one encoded frame. That would not work here, because each event must carry this
            // connection's own resume token.
            let events = [RowEvent.create, .update, .delete].map(\.rawValue)
            return [
                request("watch-table", .history(rows)),
                request(
                    "watch",
                    .subscribe(
                        Command.Subscribe(
                            filters: [TopicFilter(topic)], conditions: [.anyEvent(events)],
                            since: start.map { .start(.cursor($0)) }, snapshot: false))),
            ]
        } catch {
            return [request("watch", .refuse(error))]
        }
    }

    private func request(_ method: String, _ command: Command, id: [UInt8]? = nil) -> Request {
        Request(reference: RequestReference(id: id, method: method), command: command)
    }

    package func steps(for text: [UInt8]) -> [DialectStep] {
        var type = ""
        var id: [UInt8]?
        do throws(Refusal) {
            let message = try RustyDBMessage(text, type: &type, id: &id)
            guard message.type == "ping" else {
                throw .invalidMessage(
                    "\"\(message.type.excerpt())\" is not accepted here; a watch accepts only \"ping\"")
            }
            return [.request(request("ping", .ping, id: message.id))]
        } catch {
            return [.request(request(type, .refuse(error), id: id))]
        }
    }

    // MARK: From the core

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        switch (reference.method, reply) {
        case ("watch-table", .history): return []
        case ("watch", .subscribed(let filter, let cursors, _, _)):
            cursor = cursors.first?.cursor.reduced ?? Cursor()
            let text = replies.data("subscribed", id: nil) { writer in
                writer.key("collection")
                writer.string(filter.text)
                write(cursor, to: &writer)
            }
            return [.send(text)]
        case ("watch", .refused(let refusal)), ("watch-table", .refused(let refusal)):
            return [.send(replies.refusal(refusal, id: nil)), .close(code: 1008, reason: refusal.code)]
        default: return [.send(replies.text(reply, to: reference))]
        }
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        switch notice {
        case .event(let item):
            guard let message = item.record.message, message.row != nil else { return [] }
            cursor.advance(item.record.partition(of: message), to: message.offset)
            return [.send(change(message, at: item.record.time))]
        case .cursor(_, let passed):
            for (partition, offset) in passed.offsets { cursor.advance(partition, to: offset) }
            return [.send(replies.data("cursor", id: nil) { write(cursor, to: &$0) })]
        case .gap(let topic, let gap):
            cursor.advance(gap.partition, to: gap.to)
            return [.send(replies.gap(topic, gap, id: nil))]
        case .subscriptionEnded(_, let refusal):
            return [.send(replies.refusal(refusal, id: nil)), .close(code: 1008, reason: refusal.code)]
        case .refused(let refusal): return [.send(replies.refusal(refusal, id: nil))]
        case .tokenExpiring(let time): return [.send(replies.expiring(time))]
        case .draining(let retryAfter, let nodes): return [.send(replies.draining(retryAfter, nodes))]
        case .opened, .presence, .presenceCount, .typing, .request, .work, .consumer, .figures, .figuresEnded,
            .instruction:
            return []
        }
    }

    private func write(_ cursor: Cursor, to writer: inout JSONWriter) {
        writer.key("resumeToken")
        writer.string(cursor.compactText)
    }

    private func change(_ message: Message, at time: HybridTime) -> [UInt8] {
        replies.data("change", id: nil) { writer in
            writer.key("operationType")
            writer.string(Self.operation(message.event))
            writer.key("ns")
            writer.beginObject()
            writer.key("coll")
            writer.string(message.topic.text)
            writer.endObject()
            writer.key("documentKey")
            writer.beginObject()
            writer.key("_id")
            writer.string(message.key ?? "")
            writer.endObject()
            if !message.isRowEnd {
                writer.key("fullDocument")
                writer.raw(message.json)
            }
            writer.key("clusterTime")
            writer.string(Timestamp.text(time.wall))
            write(cursor, to: &writer)
        }
    }

    private static func operation(_ event: String) -> String {
        event == RowEvent.create.rawValue ? "insert" : event
    }
}
