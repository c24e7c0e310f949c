import Broker
import JSON
import Model

/// One client's stream of Server-Sent Events at `GET /events?topics=a,b` (HTML Standard §9.2). Without `topics`, the
/// stream carries all events that the user may read.
///
/// Each event is a JSON message in the same format as at `/live`, such as `{"type":"event",…}` or `{"type":"gap",…}`,
/// so clients can use the same code for both. There are no `event:` lines, so all messages reach `onmessage`. Every
/// line break in a message (CR, LF or CR LF) reaches the client as LF.
///
/// Each `id:` line holds the stream's position in all its topics (see ``EventStreamPositions``). A client sends it back
/// as `Last-Event-ID` to resume on any node. Sometimes the position changes although there is no message to send. The
/// stream then sends only an `id:` line. Browsers store that id and raise no event.
///
/// The query parameter `since` accepts an event id, `beginning`, `last:N` or an ISO 8601 time. `Last-Event-ID`
/// overrides it, because a reconnecting browser repeats the original URL with its outdated `since`.
///
/// The response starts when the first subscription is active. If all subscriptions fail, the client gets the same HTTP
/// error as in the REST API. If only some fail, the stream opens and reports each failure as an `error` event with its
/// `topic`. If the node is briefly overloaded, the stream opens and ends at once, so that the client reconnects.
package final class EventStreamConversation: StreamDialect, TranslatingDialect {
    package static let name = "EventStream"

    package static let contentType = "text/event-stream"
    /// The maximum number of topics and wildcards in a URL.
    static let topicLimit = 100

    package let encoding = EventEncoding(id: 3) { EventStreamText.data(LiveEvents.text($0, .plain)) }
    package let opening: [UInt8]
    package let heartbeat = Array(":\n\n".utf8)

    private let filters: [TopicFilter]
    /// Whether the URL names no topics.
    private let isForEverything: Bool
    /// Nil once all subscriptions are answered, because a decoded event id can take 100 KB.
    private var since: Command.Since?
    private var positions: EventStreamPositions
    /// The positions to put in event ids until all subscriptions are active; nil afterwards.
    ///
    /// Until a topic's subscription is active, its position here is the one that the client asked for in `since`. So a
    /// client that disconnects during this time misses no messages when it resumes.
    private var earlyPositions: EventStreamPositions?
    /// The number of pending subscriptions.
    private var waiting: Int

    /// Parses the request.
    package static func open(
        _ context: ConversationContext, _ request: StreamRequest
    ) -> Result<any StreamDialect, Refusal> {
        do throws(Refusal) {
            return .success(try EventStreamConversation(request))
        } catch {
            return .failure(error)
        }
    }

    init(_ request: StreamRequest) throws(Refusal) {
        let topics = request.query("topics")
        isForEverything = topics == nil
        filters = try Self.filters(topics)
        since = try EventStreamStart.since(lastEventID: request.lastEventID, query: request.query("since"))
        opening = Array("retry: \(request.retryAfter.milliseconds)\n\n".utf8)
        positions = EventStreamPositions(at: request.time)
        waiting = filters.count
        if waiting > 1, let start = since { earlyPositions = EventStreamPositions.resuming(at: start) }
    }

    package var authenticationGate: AuthenticationGate? { nil }

    package var heldBytes: Int {
        let filterBytes: Int = filters.reduce(0) { $0 + 128 + $1.memorySize }
        let startBytes: Int = (since?.memorySize ?? 0) + (earlyPositions?.heldBytes ?? 0)
        return filterBytes + positions.heldBytes + startBytes
    }

    package var deliveryStateBytes: Int { positions.heldBytes + (earlyPositions?.heldBytes ?? 0) }

    package func initialRequests() -> [Request] {
        // Subscribe to each topic with a separate command. If one is refused, the error can then name the topic.
        filters.map { filter -> Request in
            var subscribe = Command.Subscribe(filters: [filter], since: since)
            subscribe.isPart = true
            return Request(reference: RequestReference(id: nil, method: filter.text), command: .subscribe(subscribe))
        }
    }

    package func requests(for text: [UInt8]) -> [Request] { [] }

    package func ending(of item: Sequenced) -> [UInt8] {
        guard let message = item.record.message else { preconditionFailure("only messages are delivered") }
        let partition = item.record.partition(of: message)
        positions.advance(message.topic, partition, to: message.offset, at: item.record.time.wall)
        earlyPositions?.advance(message.topic, partition, to: message.offset)
        return id
    }

    package func encode(_ reply: Reply, to reference: RequestReference) -> [[UInt8]] {
        switch reply {
        case .subscribed(_, let cursors, _, _):
            countAnsweredSubscription()
            // Each topic pushes the oldest one out of a full id, so only the last ones matter. The extra topic makes
            // the id say that some are omitted.
            for (topic, cursor) in cursors.suffix(EventStreamPositions.topicLimit + 1) {
                positions.add(topic, at: cursor)
                // Replace the stored position with the broker's cursor, even if that cursor is earlier. For a table,
                // the broker may start the subscription earlier than the client asked.
                earlyPositions?.remove(topic)
                earlyPositions?.add(topic, at: cursor)
            }
            return [id]
        case .refused where isForEverything && reference.method == Self.schedules.text:
            // The broker has refused the subscription to `$schedules`. Do not report this, because the client never
            // asked for that topic: it is added automatically when the request has no `topics` parameter.
            countAnsweredSubscription()
            return []
        case .refused(let refusal):
            countAnsweredSubscription()
            return [EventStreamText.event(EventStreamText.error(refusal, topic: reference.method))]
        default: return []
        }
    }

    package func needsReconnect(after refusal: Refusal, of reference: RequestReference) -> Bool {
        refusal.isBriefOverload
    }

    private func countAnsweredSubscription() {
        waiting -= 1
        guard waiting == 0 else { return }
        earlyPositions = nil
        since = nil
    }

    package func encode(_ notice: Notice) -> [UInt8]? {
        switch notice {
        case .opened: return nil
        case .event(let item): return encoding.encode(item) + ending(of: item)
        case .gap(let topic, let gap):
            positions.advance(topic, gap.partition, to: gap.to)
            earlyPositions?.advance(topic, gap.partition, to: gap.to)
        case .cursor(let topic, let cursor):
            for (partition, offset) in cursor.sorted {
                positions.advance(topic, partition, to: offset)
                earlyPositions?.advance(topic, partition, to: offset)
            }
            return id
        case .subscriptionEnded(let topic, _):
            positions.remove(topic)
            earlyPositions?.remove(topic)
        case .draining(let delay, _):
            let text = LiveNotices.text(notice, .plain) ?? []
            return EventStreamText.event(text, retryAfter: delay)
        default: return LiveNotices.text(notice, .plain).map { EventStreamText.event($0) }
        }
        return LiveNotices.text(notice, .plain).map { EventStreamText.data($0) + id }
    }

    package func closeEvent(code: UInt16, reason: String) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("type")
        writer.string("close")
        writer.key("code")
        writer.unsigned(UInt64(code))
        writer.key("reason")
        writer.string(reason)
        writer.endObject()
        return EventStreamText.event(writer.bytes)
    }

    /// The end of an event: an `id:` line that says how far the client has read, and then an empty line.
    private var id: [UInt8] {
        let text: String = earlyPositions?.text(isWhole: false) ?? positions.text(isWhole: waiting == 0)
        return Array("id: \(text)\n\n".utf8)
    }

    /// The filter for the topic `$schedules`. It uses a wildcard so that clients can subscribe before the topic exists.
    private static let schedules: TopicFilter = {
        guard let filter = try? TopicFilter("$schedules/#") else { preconditionFailure("invalid topic filter") }
        return filter
    }()

    private static func filters(_ topics: String?) throws(Refusal) -> [TopicFilter] {
        guard let topics else { return [.everything, schedules] }
        let texts = try topics.parts(upTo: topicLimit) {
            "\"topics\" names \($0) topics; it may name at most \(topicLimit)"
        }
        var filters: [TopicFilter] = []
        for text in texts {
            do throws(TopicNameError) {
                filters.append(try TopicFilter(text))
            } catch {
                throw .invalidMessage("\"topics\" must be like \"a,b\": \(error.description)")
            }
        }
        return filters.unique
    }
}
