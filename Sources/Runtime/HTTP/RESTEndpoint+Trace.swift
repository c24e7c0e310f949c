import Broker
import Dialects
import HTTPTypes
import Hummingbird
import HummingbirdCore
import JSON
import Model
import NIOCore

/// `GET /api/v1/trace`: follows messages through the whole cluster, and reports what happens on the way to each
/// subscriber. Requires the right to monitor.
///
/// Streams one JSON object per line. Empty lines serve as keep-alives.
extension RESTEndpoint {
    func trace(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let call = StreamedCall(
            .trace(try traceCommand(request)), as: principal, from: context.address, on: front(of: context))
        (context.channel as? HTTPStream)?.serve(call)
        guard let first = await call.next() else { throw Refusal.draining }
        if case .refused(let refusal) = first { throw refusal }
        let body = ResponseBody { [gate] writer in
            var reply: Reply? = first
            while let next = reply {
                try await writer.write(ByteBuffer(bytes: Self.lines(of: next)))
                // End the trace when the node is stopping. Otherwise this open response would delay the shutdown.
                if next.isLast || gate.isClosed { break }
                call.more()
                reply = await call.next()
            }
            try await writer.finish(nil)
        }
        var headers: HTTPFields = [.contentType: "application/x-ndjson", .cacheControl: "no-store"]
        // Tells nginx not to buffer the response.
        if let buffering = HTTPField.Name("X-Accel-Buffering") { headers[buffering] = "no" }
        return Response(status: .ok, headers: headers, body: body)
    }

    private func traceCommand(_ request: Request) throws(Refusal) -> Command.Trace {
        var subject = TraceSubject(user: request.query("user"))
        if let text = request.query("topic") {
            do { subject.topic = try TopicFilter(text) } catch { throw .invalidMessage("\(error)") }
        }
        let follow = request.query("follow") ?? "false"
        guard follow == "true" || follow == "false" else { throw .invalidMessage("\"follow\" must be true or false") }
        let known = subject.user.flatMap { authentication.value.users.users[$0] }
        return Command.Trace(
            subject, follows: follow == "true",
            absentee: known.map { Principal(user: $0.name, groups: $0.groups, roles: $0.roles) })
    }

    private static func lines(of reply: Reply) -> [UInt8] {
        switch reply {
        case .traced(let events, _) where !events.isEmpty:
            var bytes: [UInt8] = []
            for event in events {
                var writer = JSONWriter(reservingCapacity: 256)
                writer.event(event)
                bytes += writer.bytes
                bytes.append(UInt8(ascii: "\n"))
            }
            return bytes
        case .refused(let refusal):
            var writer = JSONWriter()
            writer.beginObject()
            for (name, text): (StaticString, String) in [
                ("type", "end"), ("code", refusal.code), ("reason", refusal.sentence),
            ] {
                writer.key(name)
                writer.string(text)
            }
            writer.endObject()
            return writer.bytes + [UInt8(ascii: "\n")]
        default: return [UInt8(ascii: "\n")]
        }
    }
}

extension JSONWriter {
    fileprivate mutating func event(_ event: TraceEvent) {
        let location = event.client?.location
        beginObject()
        for (name, text): (StaticString, String?) in [
            ("type", event.kind.rawValue), ("time", text(of: event.time)),
            ("node", event.node.isEmpty ? nil : event.node),
            ("topic", event.topic?.text), ("id", event.message.map { MessageIdentifier.text($0.origin, $0.time) }),
            ("user", event.client?.user), ("session", event.client.flatMap { $0.session.isEmpty ? nil : $0.session }),
            ("connection", location.map { ConnectionNumber(loop: $0.loop, connection: $0.connection).description }),
            ("protocol", location?.dialect), ("outcome", event.outcome?.rawValue),
            ("reason", event.reason.isEmpty ? nil : event.reason), ("since", event.since.map { text(of: $0) }),
        ] {
            guard let text else { continue }
            key(name)
            string(text)
        }
        if event.count > 0 {
            key("count")
            unsigned(event.count)
        }
        if event.outcome == .unread {
            key("queuedBytes")
            unsigned(event.waitingBytes)
        }
        if !event.data.isEmpty {
            key("data")
            raw(event.data)
        }
        endObject()
    }
}
