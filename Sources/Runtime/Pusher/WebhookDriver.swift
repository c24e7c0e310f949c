import Broker
import Dialects
import Logging
import Model
import NIOCore

/// Runs ``PusherWebhooks`` and carries out its effects. Confined to the node's first event loop.
final class WebhookDriver {
    private unowned let loop: FrontLoop
    private var webhooks: PusherWebhooks
    /// The webhook client of each app, keyed by app id.
    private let clients: [String: WebhookClient]
    private let logger: Logger
    private var ticking: RepeatedTask?
    private var isPaused = false

    /// How often pending webhook events are sent. Events that become due in the same interval are sent together.
    private static let tick = TimeAmount.milliseconds(100)

    /// Creates a client for each app that has a webhook. Reads the trusted certificates from disk.
    static func clients(for apps: [PusherApp]) throws -> [String: WebhookClient] {
        try apps.reduce(into: [:]) { $0[$1.settings.id] = try $1.settings.webhook.map(WebhookClient.init) }
    }

    init(_ clients: [String: WebhookClient], on loop: FrontLoop, logger: Logger) {
        (self.loop, self.clients, self.logger) = (loop, clients, logger)
        webhooks = PusherWebhooks(
            apps: loop.settings.pusherApps.filter { $0.settings.webhook != nil }, origin: loop.ledger.origin,
            at: loop.settings.clock().wall, queueBytes: loop.settings.queueBytes / 2)
        ticking = loop.eventLoop.scheduleRepeatedTask(initialDelay: Self.tick, delay: Self.tick) {
            [port = loop.port] _ in
            port.confined?.webhooks?.run { $0.advance(to: $1, into: &$2) }
        }
    }

    deinit { ticking?.cancel() }

    var isBusy: Bool { webhooks.isBusy }

    /// Passes an input to ``PusherWebhooks`` and performs the resulting effects.
    func run(_ input: (inout PusherWebhooks, Now, inout [PusherWebhooks.Effect]) -> Void) {
        var effects: [PusherWebhooks.Effect] = []
        input(&webhooks, loop.settings.clock(), &effects)
        for effect in effects {
            switch effect {
            case .post(let request): post(request)
            case .tell(let nodes, let done):
                for node in nodes { loop.services.send(.webhooksDone(done), to: node, loop: 0, from: 0, as: nil) }
            case .delivered(let count): loop.counters[.webhooksDelivered] += UInt64(count)
            case .dropped(let count): loop.counters[.webhooksDropped] += UInt64(count)
            }
        }
        guard webhooks.isBehind, !isPaused else { return }
        isPaused = true
        loop.pause.then { [port = loop.port] in port.confined?.webhooks?.resume() }
    }

    private func resume() {
        isPaused = false
        run { $0.advance(to: $1, into: &$2) }
    }

    private func post(_ request: PusherWebhookRequest) {
        clients[request.app]?.post(request, on: loop.eventLoop).whenComplete { [port = loop.port] result in
            port.confined?.webhooks?.completeRequest(request.app, result)
        }
    }

    private func completeRequest(_ app: String, _ result: Result<Void, any Error>) {
        var isAccepted = true
        if case .failure(let error) = result {
            isAccepted = false
            loop.counters[.webhookFailures] += 1
            logger.warning("a webhook request failed", metadata: ["app": "\(app)", "reason": "\(error)"])
        }
        run { webhooks, now, effects in
            webhooks.completeRequest(app, isAccepted: isAccepted, at: now.monotonic, into: &effects)
            if isAccepted { webhooks.advance(to: now, into: &effects) }
        }
    }
}
