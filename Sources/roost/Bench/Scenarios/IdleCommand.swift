import ArgumentParser

/// `roost bench idle`: opens many connections, subscribes on each, and leaves them idle.
struct IdleCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "idle",
        abstract: "Keep idle subscribers connected, then check with one message that all still receive.",
        discussion: "--seconds sets how long they are idle.")

    @Option(help: "The number of subscribers.")
    var subscribers = 10_000

    @OptionGroup var load: LoadOptions

    func validate() throws { try validateConnections(subscribers: subscribers, publishers: 1) }

    func run() async throws {
        let run = LoadRun(
            scenario: "idle", plan: .fanOut(subscribers: subscribers, publishers: 1), settings: try load.settings(),
            watched: load.serverPID)
        try load.conclude(
            run.idle(for: .seconds(load.seconds)) { _ in
                if !load.client.json { writeLine("\(subscribers) connections are subscribed") }
            })
    }
}
