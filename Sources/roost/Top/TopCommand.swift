import ArgumentParser
import Synchronization

/// `roost top`: shows the activity of a cluster live.
struct TopCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top", abstract: "Show the activity of nodes, topics and connections live.",
        discussion: """
            The figures are updated every 2 seconds. IN is the rate of messages published on a node, OUT the rate of \
            deliveries to subscribers, and BEHIND the number of records that a node has not received yet. Connections \
            are sorted by queued data; you need a role that grants monitor to see them. If there are more than 100 \
            topics, each update covers 100 of them. Press q to quit, and s to change the order of the nodes.
            """)

    @Flag(help: "Measure for one second, print the activity, and exit.")
    var once = false

    @Flag(help: "Print the activity in each minute of the last hour, and exit.")
    var hour = false

    @OptionGroup var client: ClientOptions

    private static let interval: Duration = .seconds(2)

    func validate() throws {
        guard !(once && hour) else { throw ValidationError("--once and --hour cannot be used together.") }
    }

    func run() async throws {
        if hour { return try await printHour() }
        let watch = ActivityWatch(client)
        // Query once before taking over the screen, so that errors are printed normally.
        _ = try await watch.update(advances: false)
        try await Task.sleep(for: .seconds(1))
        var activity = try await watch.update()
        if once { return print(activity) }
        guard !client.json, let screen = Screen() else {
            while true {
                print(activity)
                try await Task.sleep(for: Self.interval)
                activity = try await watch.update()
            }
        }
        await show(activity, watch, on: screen)
    }

    private func printHour() async throws {
        var activity = LastHour()
        for (node, rest) in try await NodeClients.of(client, all: true) {
            let answer = try await rest.call(.GET, "/api/v1/figures")
            if client.json { writeLine(answer.bytes) }
            activity.add(answer, of: node)
        }
        if !client.json { for line in activity.lines { writeLine(line) } }
    }

    private func print(_ activity: ClusterActivity) {
        if client.json { return writeLine(activity.json) }
        for line in activity.lines(by: .name, atMost: 10) { writeLine(line) }
    }

    /// Redraws the screen until the user quits. A separate task queries the nodes, so that a slow node does not delay
    /// keyboard input.
    private func show(_ first: ClusterActivity, _ watch: ActivityWatch, on screen: consuming Screen) async {
        let latest = Latest(first)
        let updating = Task {
            while !Task.isCancelled {
                try? await Task.sleep(for: Self.interval)
                do {
                    latest.set(try await watch.update(), problem: nil)
                } catch {
                    latest.set(nil, problem: (error as? CommandFailure)?.sentence ?? "\(error)")
                }
            }
        }
        var order = ClusterActivity.Order.name
        var shown = -1
        while true {
            let key = screen.key()
            if key == "q" { break }
            if key == "s" { (order, shown) = (order.next, -1) }
            let (activity, problem, count) = latest.get()
            if count != shown {
                shown = count
                let title = "\(activity.cluster)   sorted by \(order.rawValue)   s: sort   q: quit"
                let heading = problem.map { "no current figures: \($0)" } ?? title
                screen.show([heading, ""] + activity.lines(by: order, atMost: 10))
            }
            try? await Task.sleep(for: .milliseconds(50))
        }
        updating.cancel()
        screen.close()
    }
}

/// The latest activity, and the error if the last update failed.
private final class Latest: Sendable {
    private let state: Mutex<(activity: ClusterActivity, problem: String?, count: Int)>

    init(_ activity: ClusterActivity) { state = Mutex((activity, nil, 0)) }

    func set(_ activity: ClusterActivity?, problem: String?) {
        state.withLock { $0 = (activity ?? $0.activity, problem, $0.count + 1) }
    }

    func get() -> (activity: ClusterActivity, problem: String?, count: Int) { state.withLock { $0 } }
}
