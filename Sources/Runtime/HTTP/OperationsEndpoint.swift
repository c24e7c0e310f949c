import Hummingbird
import HummingbirdCore
import Model

/// Health checks and the OpenAPI description. None of them requires authentication.
struct OperationsEndpoint: Sendable {
    let collectors: StatusCollectors
    let services: any NodeServices
    let drain: OperatorDrain

    func addRoutes(to router: Router<RoostContext>) {
        router.get("/healthz") { _, _ in
            // Wait until every event loop has responded. If a loop hangs, the health check times out.
            _ = await collectors.figures.next()
            return Response.content(.ok, Array("ok\n".utf8), type: "text/plain; charset=utf-8")
        }
        router.get("/readyz") { _, _ in
            guard let reason = await services.unreadiness() ?? (drain.isActive ? OperatorDrain.reason : nil) else {
                return Response.content(.ok, Array("ready\n".utf8), type: "text/plain; charset=utf-8")
            }
            return .content(.serviceUnavailable, Array("\(reason)\n".utf8), type: "text/plain; charset=utf-8")
        }
        for path: RouterPath in ["/openapi.json", "/api/v1/openapi.json"] {
            router.get(path) { request, _ in
                PagesEndpoint.response(to: request, path: "/openapi.json", type: "application/json")
            }
        }
    }
}

extension FrontFigures {
    var metrics: [Metric] {
        [
            Metric("roost_connections", .gauge, help: "Open WebSockets and event streams.", connections),
            Metric("roost_subscriptions", .gauge, help: "Active subscriptions.", subscriptions),
            Metric(
                "roost_connections_accepted_total", .counter, help: "Accepted connections, HTTP and WebSocket.",
                counters[.accepted]),
            Metric(
                "roost_websockets_opened_total", .counter, help: "Successful WebSocket upgrades.",
                counters[.upgraded]),
            Metric(
                "roost_streams_opened_total", .counter, help: "Connections that became a Server-Sent Events stream.",
                counters[.streams]),
            Metric(
                "roost_websockets_refused_total", .counter,
                help: "Refused WebSocket upgrades and event streams, by reason.",
                samples: counters.refused.samples),
            Metric(
                "roost_heads_refused_total", .counter, help: "Requests refused because their head was too large.",
                counters[.largeHeads]),
            Metric(
                "roost_connections_closed_total", .counter, help: "Connections that this node closed, by reason.",
                samples: [
                    ("turned_away", counters[.turnedAway]), ("silent", counters[.silent]), ("idle", counters[.idle]),
                    ("violation", counters[.violations] - counters[.largeMessages]),
                    ("message_too_large", counters[.largeMessages]), ("unanswered_ping", counters[.unanswered]),
                    ("unauthenticated", shard[.unauthenticated]), ("rate", shard[.excesses]),
                    ("memory", counters[.evicted]),
                ].map { Metric.Sample(Double($1), labels: [.init("reason", $0)]) }),
            Metric(
                "roost_connections_held_total", .counter,
                help: "How often a client exceeded its rate: the node stopped reading from it, or replied with 429.",
                shard[.holds] + counters[.throttled]),
            Metric(
                "roost_postponed_publishes_total", .counter,
                help: "How often a heavy publisher had to wait because the node had a backlog. Each retry counts.",
                shard[.postponedPublishes]),
            Metric(
                "roost_subscriptions_refused_total", .counter,
                help: "Subscriptions refused because the connection had reached its limit.",
                shard[.subscriptionsRefused]),
            Metric(
                "roost_client_messages_total", .counter, help: "Messages received from clients.",
                counters[.messagesReceived]),
            Metric(
                "roost_client_bytes_total", .counter, help: "Bytes received from clients, after decompression.",
                counters[.bytesReceived]),
            Metric("roost_frames_sent_total", .counter, help: "Frames sent to clients.", counters[.framesSent]),
            Metric(
                "roost_bytes_sent_total", .counter, help: "Bytes sent to clients, before compression.",
                counters[.bytesSent]),
            Metric(
                "roost_event_encodings_total", .counter,
                help: "Encoded messages; one encoding serves any number of receivers.",
                counters[.encodings]),
            Metric(
                "roost_websockets_compressing_total", .counter, help: "WebSockets that negotiated compression.",
                counters[.compressing]),
            Metric(
                "roost_messages_compressed_total", .counter,
                help: "Compressed messages; one compression serves any number of receivers.",
                counters[.compressions]),
            Metric(
                "roost_compression_bytes_before_total", .counter,
                help: "Size of the compressed messages before compression.",
                counters[.bytesBeforeCompression]),
            Metric(
                "roost_inflate_refusals_total", .counter,
                help: "Connections closed because a compressed message was damaged, or too large after decompression.",
                counters[.inflateRefusals]),
            Metric(
                "roost_messages_published_total", .counter, help: "Messages published on this node.", shard[.published]),
            Metric(
                "roost_messages_delivered_total", .counter, help: "Messages delivered to subscribers of this node.",
                shard[.delivered]),
            Metric("roost_requests_refused_total", .counter, help: "Refused requests.", shard[.refused]),
            Metric(
                "roost_catch_up_pages_total", .counter, help: "Log reads for subscribers that catch up.", shard[.pages]),
            Metric(
                "roost_slow_consumers_total", .counter, help: "How often a client was too slow for the live stream.",
                shard[.congestions]),
            Metric(
                "roost_postponed_subscribers_total", .counter,
                help: "Subscribers that were switched to the log because an event loop was far behind.",
                shard[.postponements]),
            Metric(
                "roost_delaying_connections_total", .counter,
                help: "Connections that were closed because of limits.delivery-seconds.", shard[.delayingConnections]),
            Metric(
                "roost_webhook_events_total", .counter, help: "Pusher webhook events of this node, by outcome.",
                samples: [("delivered", counters[.webhooksDelivered]), ("dropped", counters[.webhooksDropped])]
                    .map { Metric.Sample(Double($1), labels: [.init("outcome", $0)]) }),
            Metric(
                "roost_webhook_failures_total", .counter, help: "Pusher webhook requests that failed.",
                counters[.webhookFailures]),
            Metric(
                "roost_consumer_group_suspensions_total", .counter,
                help: "Consumer groups suspended because their users had no memory left.", shard[.groupSuspensions]),
            Metric(
                "roost_consumer_group_messages_declined_total", .counter,
                help: "Messages returned to their consumer group because an event loop was overloaded.",
                counters[.groupMessagesDeclined]),
            Metric(
                "roost_consumer_group_acks_dropped_total", .counter,
                help: "Answers of consumer group members dropped because an event loop was overloaded.",
                counters[.groupAnswersDropped]),
            Metric(
                "roost_queue_group_messages_skipped_total", .counter,
                help: "Messages that were gone before their queue group read them.", shard[.skippedByQueueGroups]),
            Metric("roost_gaps_total", .counter, help: "Gaps reported to subscribers.", shard[.gaps]),
            Metric(
                "roost_delivery_seconds",
                help: "Time from a publish to the sockets of live subscribers on this node, by where it was published.",
                by: "from", [("own", shard.latencies[.ownDelivery]), ("peers", shard.latencies[.peerDelivery])]),
            Metric(
                "roost_acknowledgement_seconds", help: "Time from a publish to its ack, by ack level.", by: "ack",
                [
                    ("accepted", shard.latencies[.accepted]), ("stored", shard.latencies[.stored]),
                    ("replicated", shard.latencies[.replicated]),
                ]),
        ]
    }
}
