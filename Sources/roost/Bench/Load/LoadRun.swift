import Glibc

/// Runs one benchmark scenario from start to finish, and collects its measurements.
struct LoadRun {
    let scenario: String
    let plan: LoadPlan
    let settings: LoadSettings
    /// The server processes whose CPU time and memory are measured.
    let watched: [Int32]

    private var report: LoadReport {
        var report = LoadReport(
            scenario: scenario, wireProtocol: settings.wireProtocol.name, plan: plan, messageSize: settings.messageSize)
        report.watched = watched
        return report
    }

    private func usage() throws(CommandFailure) -> ServerUsage? { watched.isEmpty ? nil : try .of(watched) }

    private func open(window: Int) throws(CommandFailure) -> LoadClient {
        try raiseFileLimit(toHold: plan.subscribers + plan.publishers)
        return try LoadClient(plan, settings, window: window)
    }

    /// Connects all clients, warms up, measures, and waits for all deliveries.
    func measure(_ pacing: LoadPacing, words: String, warmUp: Double, until end: LoadEnd) throws(CommandFailure)
        -> LoadReport
    {
        var report = report
        report.pace = words
        var client = try open(window: pacing.window)
        report.openings.append(("publishers", try client.open(client.publishers)))
        report.idle = try usage()
        report.openings.append(("subscribers", try client.open(client.subscribers)))
        report.connected = try usage()
        if warmUp > 0 { _ = try client.run(pacing, until: .after(.seconds(warmUp))) }
        client.ledger.resetMeasurements()
        let (published, tally) = (client.ledger.publishedCount, client.tally)
        let ownTime = ownProcessorTime()
        report.before = try usage()
        report.seconds = try client.run(pacing, until: end)
        report.after = try usage()
        report.ownTime = ownProcessorTime() - ownTime
        report.published = client.ledger.publishedCount - published
        report.deliveries = client.ledger.deliveries
        report.latency = client.ledger.latency
        report.tally = client.tally
        report.tally.reads -= tally.reads
        report.tally.bytes -= tally.bytes
        report.faults = client.ledger.verdict()
        try disconnect(&client)
        return report
    }

    /// Connects all clients and keeps them idle, then publishes one message per topic to check that delivery still
    /// works.
    func idle(for duration: Duration, whenConnected: (LoadClient.Opened) -> Void) throws(CommandFailure) -> LoadReport {
        var report = report
        var client = try open(window: 64)
        report.openings.append(("publishers", try client.open(client.publishers)))
        report.idle = try usage()
        let opened = try client.open(client.subscribers)
        report.openings.append(("subscribers", opened))
        whenConnected(opened)
        try client.hold(duration)
        report.connected = try usage()
        try checkDeliveries(&client, &report)
        try disconnect(&client)
        return report
    }

    /// Connects all subscribers as fast as possible, drops them all at once, and repeats.
    func storm(rounds: Int) throws(CommandFailure) -> LoadReport {
        var report = report
        var client = try open(window: 64)
        report.openings.append(("publishers", try client.open(client.publishers)))
        report.idle = try usage()
        for round in 1...rounds {
            report.openings.append(("storm \(round)", try client.open(client.subscribers)))
            if round == 1 { report.connected = try usage() }
            try checkDeliveries(&client, &report)
            client.drop(client.subscribers)
        }
        try disconnect(&client)
        return report
    }

    /// Sends one message from each publisher to each of its topics, and waits until all deliveries have arrived.
    private func checkDeliveries(_ client: inout LoadClient, _ report: inout LoadReport) throws(CommandFailure) {
        _ = try client.run(.window(64), until: .messages(plan.streams.count))
        report.published = client.ledger.publishedCount
        report.deliveries = client.ledger.deliveries
        report.latency = client.ledger.latency
        report.tally = client.tally
        report.faults = client.ledger.verdict()
    }

    /// Closes all connections. Subscribers are closed first, so that they are not notified when the topics are deleted.
    private func disconnect(_ client: inout LoadClient) throws(CommandFailure) {
        client.close(client.subscribers)
        try client.removeTopics()
        client.close(client.publishers)
    }

    /// The CPU time of this process in nanoseconds.
    private func ownProcessorTime() -> UInt64 {
        var time = timespec()
        clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time)
        return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
    }
}

extension LoadPacing {
    /// How many messages in flight the ``DeliveryLedger`` must be able to track for each stream.
    fileprivate var window: Int { if case .window(let window) = self { window } else { 1 << 16 } }
}
