import Broker
import Dialects
import Hummingbird
import HummingbirdCore
import JSON
import Model

/// This node's statistics. Requires the right to monitor.
extension RESTEndpoint {
    /// Whether anybody may read `/metrics`. The counters reveal the sizes of private messages, so the default follows
    /// the node's authentication, which a reload can turn on.
    var hasPublicMetrics: Bool { settings.publicMetrics ?? authentication.value.ignoresTokens }

    /// `GET /api/v1/subscribers?topic=…`: how many connections of this node are subscribed to a topic.
    func countSubscribers(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        guard let text = request.query("topic") else { throw Refusal.invalidMessage("\"topic\" is required") }
        let topic = try RequestReading.topicName(text)
        var count = 0
        for port in fronts.values { count += await port.subscriberCount(of: topic) }
        return .success { writer in
            writer.beginObject()
            writer.key("node")
            writer.string(services.identity.name)
            writer.key("subscribers")
            writer.integer(Int64(count))
            writer.endObject()
        }
    }

    /// `GET /metrics`: the metrics in the Prometheus text format. Anybody may read them if `public-metrics` is true.
    func metrics(_ request: Request, _ context: RoostContext) async throws -> Response {
        if !hasPublicMetrics { try await requireMonitoring(request, context) }
        let text = await collectors.metrics.next()
        return .content(.ok, Array(text.utf8), type: "text/plain; version=0.0.4; charset=utf-8")
    }

    /// `GET /api/v1/status`: this node's load, health and metrics. Unlike `/metrics`, it is never public, so a proxy
    /// can safely expose it.
    func nodeStatus(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        let report = try await collectors.report.next().get()
        let metrics = await collectors.metrics.next()
        let unavailableReason = await services.unreadiness()
        return .success { writer in
            writer.beginObject()
            LiveStatus.write(report, to: &writer)
            writer.key("trouble")
            writer.string(unavailableReason ?? "")
            writer.key("metrics")
            writer.string(metrics)
            writer.endObject()
        }
    }

    /// `GET /api/v1/figures`: the activity of this node in the last hour.
    func recentFigures(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        let (samples, now) = (services.recentFigures, settings.clock().wall)
        return .success { writer in
            writer.beginObject()
            writer.key("node")
            writer.string(services.identity.name)
            writer.key("time")
            writer.string(Timestamp.text(now))
            writer.key("interval")
            writer.integer(RecentFigures.interval.components.seconds)
            writer.key("samples")
            writer.beginArray()
            for sample in samples { writer.sample(sample) }
            writer.endArray()
            writer.endObject()
        }
    }
}

extension JSONWriter {
    fileprivate mutating func sample(_ sample: RecentFigures.Sample) {
        beginObject()
        key("time")
        string(Timestamp.text(sample.time))
        key("published")
        double((sample.published * 10).rounded() / 10)
        key("delivered")
        double((sample.delivered * 10).rounded() / 10)
        key("connections")
        integer(Int64(sample.connections))
        endObject()
    }
}
