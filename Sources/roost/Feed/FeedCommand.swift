import ArgumentParser
import Foundation

/// `roost feed`: publishes the content of a database.
struct FeedCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "feed", abstract: "Publish the rows of a database as tables.", subcommands: [SQLite.self])

    /// `roost feed sqlite`.
    struct SQLite: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "sqlite", abstract: "Publish the tables of a SQLite database and follow their changes.",
            discussion: """
                Each table becomes a topic of the kind table. The topic's name is --topic-prefix followed by the \
                table's name. The key of a row is its primary key. The feed needs triggers in the database: --install \
                adds them, and --uninstall removes them.
                """)

        @Argument(help: "The database file.")
        var file: String

        @Option(
            name: .customLong("table"),
            help: "A table to follow; may be given several times. (default: all that have a primary key)")
        var tables: [String] = []

        @Option(help: "The beginning of every topic name, such as shop/.")
        var topicPrefix = ""

        @Option(
            name: .customLong("trust-owner"),
            help: ArgumentHelp("Also publish to this user's topics; may be given several times.", valueName: "user"))
        var trustedOwners: [String] = []

        @Option(help: "The ack to wait for before a change counts as published: accepted, stored or replicated.")
        var ack = "stored"

        @Option(help: ArgumentHelp("How often to look for changes.", valueName: "milliseconds"))
        var interval = 200

        @Flag(help: "Add the tables and triggers that the feed needs to the database.")
        var install = false

        @Flag(help: "Remove these tables and triggers from the database, and exit.")
        var uninstall = false

        @Flag(help: "Create deleted topics again, with the default permissions.")
        var recreateTopics = false

        @Flag(help: "Exit as soon as the topics are up to date.")
        var once = false

        @OptionGroup var client: ClientOptions

        func validate() throws {
            guard ["accepted", "stored", "replicated"].contains(ack) else {
                throw ValidationError("--ack must be accepted, stored or replicated.")
            }
            guard (10...3_600_000).contains(interval) else {
                throw ValidationError("--interval must be 10 to 3600000.")
            }
            guard !(install && uninstall) else {
                throw ValidationError("--install and --uninstall cannot be used together.")
            }
        }

        func run() async throws {
            let database = try SQLiteFile(file)
            if uninstall {
                let count = try ChangeTable(file: database).uninstall()
                return writeLine("removed \(count) triggers from \(file)")
            }
            var rest = try RESTClient(client)
            rest.skipsUnavailableNodes = true
            let feed = Feed(
                file: database,
                plan: Feed.Plan(
                    tables: tables.isEmpty ? nil : tables, prefix: topicPrefix, installs: install,
                    recreatesTopics: recreateTopics),
                topics: FedTopics(client: rest),
                publisher: FeedPublisher(
                    addresses: try client.addresses(), token: client.bearer, acknowledgement: ack,
                    trustedOwners: trustedOwners))
            try await follow(feed)
        }

        private func follow(_ feed: Feed) async throws {
            var (isBehind, isRetrying) = (true, false)
            while true {
                do throws(CommandFailure) {
                    let count = try await feed.publishChanges()
                    if isRetrying { writeError("roost: connected again") }
                    isRetrying = false
                    if count > 0 { writeLine("published \(count)") }
                    if count == 0, isBehind {
                        isBehind = false
                        writeLine("up to date")
                        if once { return }
                    } else if count > 0 {
                        isBehind = true
                        continue
                    }
                } catch {
                    // Retry if no node can be reached. All other errors require operator action.
                    guard case .unreachable(let reason) = error, !once else { throw error }
                    if !isRetrying { writeError("roost: \(reason); trying again") }
                    isRetrying = true
                }
                try await Task.sleep(for: .milliseconds(interval))
            }
        }
    }
}
