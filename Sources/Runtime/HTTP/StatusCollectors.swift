import Broker
import Model

/// Collects the node's status for HTTP requests. Concurrent requests share the work, so a flood of requests does not
/// flood the event loops and the control plane.
struct StatusCollectors: Sendable {
    /// Collects the statistics of the event loops that serve clients. Adds up the numbers once every loop has answered.
    let figures: SharedCollector<FrontFigures>
    /// All metrics, in the text format of Prometheus.
    let metrics: SharedCollector<String>
    let report: SharedCollector<Result<StatusReport, Refusal>>
    let cluster: SharedCollector<ClusterStatus>

    init(fronts: [FrontPort], services: any NodeServices, drain: OperatorDrain) {
        let figures = SharedCollector<FrontFigures> { await FrontFigures.sum(of: fronts) }
        self.figures = figures
        metrics = SharedCollector<String> {
            let sum = await figures.next()
            let drained = Metric(
                "roost_drained", .gauge, help: "1 while an operator has drained the node.", drain.isActive ? 1 : 0)
            let others = await services.metrics()
            let all: [Metric] = sum.metrics + [drained] + others
            return all.exposition
        }
        report = SharedCollector<Result<StatusReport, Refusal>> {
            await withCheckedContinuation { (continuation: CheckedContinuation<Result<StatusReport, Refusal>, Never>) in
                services.report { continuation.resume(returning: $0) }
            }
        }
        cluster = SharedCollector<ClusterStatus> { await services.clusterStatus() }
    }
}

/// Computes a value once for many concurrent callers. Only one computation runs at a time.
///
/// A caller never gets the result of a computation that began before its call, because that result could be stale. It
/// waits until that computation ends, and gets the result of the next one.
actor SharedCollector<Value: Sendable> {
    private let collect: @Sendable () async -> Value
    /// The callers that wait for the next value. Each HTTP connection adds at most one entry, so the limit on
    /// connections also bounds this list.
    private var waiting: [CheckedContinuation<Value, Never>] = []
    private var isCollecting = false

    init(_ collect: @escaping @Sendable () async -> Value) { self.collect = collect }

    /// Returns a fresh value. If a computation is already running, the call waits for the result of the next
    /// computation.
    func next() async -> Value {
        await withCheckedContinuation { (continuation: CheckedContinuation<Value, Never>) in
            waiting.append(continuation)
            guard !isCollecting else { return }
            isCollecting = true
            Task { await self.answerWaiting() }
        }
    }

    private func answerWaiting() async {
        while !waiting.isEmpty {
            let callers = waiting
            waiting = []
            let value = await collect()
            for caller in callers { caller.resume(returning: value) }
        }
        isCollecting = false
    }
}
