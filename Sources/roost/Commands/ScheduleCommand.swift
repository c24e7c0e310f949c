import ArgumentParser
import JSON

/// `roost schedule`: manages scheduled queries and messages.
struct ScheduleCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "schedule", abstract: "Run queries and publish messages at certain times.",
        subcommands: [List.self, Add.self, Change.self, Remove.self], defaultSubcommand: List.self)

    private static let path = "/api/v1/schedules"

    /// `roost schedule list`.
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List schedules.")

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let answer = try await RESTClient(client).call(.GET, path)
            if client.json { return writeLine(answer.bytes) }
            var rows = [["ID", "NAME", "WHEN", "WHAT", "OWNER", "NEXT"]]
            for schedule in answer["schedules"]?.elements() ?? [] {
                let when = schedule["cron"]?.string ?? "every \(schedule["interval"]?.integer ?? 0) ms"
                let topic = schedule["publish"]?["topic"]?.string
                let what: String = topic.map { "publish to \($0)" } ?? schedule["query"]?["sql"]?.string ?? "a query"
                func text(_ name: String) -> String { schedule[name]?.string ?? "" }
                rows.append([text("id"), text("name"), when, what, text("owner"), text("next")])
            }
            for line in table(rows) { writeLine(line) }
        }
    }

    /// `roost schedule add`.
    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Add a schedule.",
            discussion: """
                roost schedule add 'Daily sales' --cron '0 6 * * MON-FRI' --query 'SELECT * FROM sales'
                roost schedule add Beat --every 30 --publish beats --message '{"beat": true}'
                """)

        @OptionGroup var schedule: ScheduleOptions

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let saved = try await RESTClient(client).call(.POST, path, body: schedule.request)
            let line = "added \(saved["id"]?.string ?? ""), next run at \(saved["next"]?.string ?? "")"
            writeLine(client.json ? Array(saved.bytes) : Array(line.utf8))
        }
    }

    /// `roost schedule change`.
    struct Change: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Replace a schedule.",
            discussion: """
                Give the complete new schedule, as for roost schedule add. It gets a new id and keeps the owner.

                roost schedule change schedule_01234567 Beat --every 60 --publish beats --message '{"beat": true}'
                """)

        @Argument(help: "The id of the schedule, from roost schedule list.")
        var id: String

        @OptionGroup var schedule: ScheduleOptions

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let saved = try await RESTClient(client).call(.PUT, "\(path)/\(pathSegment(id))", body: schedule.request)
            let line = "changed to \(saved["id"]?.string ?? ""), next run at \(saved["next"]?.string ?? "")"
            writeLine(client.json ? Array(saved.bytes) : Array(line.utf8))
        }
    }

    /// `roost schedule remove`.
    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Remove a schedule.", aliases: ["delete"])

        @Argument(help: "The id of the schedule, from roost schedule list.")
        var id: String

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let answer = try await RESTClient(client).call(.DELETE, "\(path)/\(pathSegment(id))")
            writeLine(client.json ? Array(answer.bytes) : Array("removed \(id)".utf8))
        }
    }
}

/// The options that define a schedule.
struct ScheduleOptions: ParsableArguments {
    @Argument(help: "The name of the schedule.")
    var name: String

    @Option(help: "When to run: the five fields of a crontab line, in UTC.")
    var cron: String?

    @Option(help: ArgumentHelp("Run every this many seconds.", valueName: "seconds"))
    var every: Double?

    @Option(help: "The SELECT statement to run.")
    var query: String?

    @Option(help: ArgumentHelp("The topic to publish to.", valueName: "topic"))
    var publish: String?

    @Option(help: "The message to publish: JSON, or else a string.")
    var message: String?

    @Option(help: "The key of the message.")
    var key: String?

    @Option(help: "The event name of the message.")
    var event: String?

    @Option(help: ArgumentHelp("A user who may read the table row. Can be repeated.", valueName: "user"))
    var reader: [String] = []

    @Option(help: ArgumentHelp("A group that may read the table row. Can be repeated.", valueName: "group"))
    var readerGroup: [String] = []

    private var hasReaders: Bool { !reader.isEmpty || !readerGroup.isEmpty }

    func validate() throws {
        guard (cron == nil) != (every == nil) else { throw ValidationError("Give one of --cron and --every.") }
        guard (query == nil) != (publish == nil) else {
            throw ValidationError("Give one of --query and --publish.")
        }
        guard (publish == nil) == (message == nil) else {
            throw ValidationError("--publish and --message go together.")
        }
        if hasReaders, publish == nil { throw ValidationError("--reader and --reader-group need --publish.") }
        guard every.map({ $0.isFinite && $0 >= 1 && $0 <= 31_536_000 }) ?? true else {
            throw ValidationError("--every must be 1 to 31536000 seconds.")
        }
    }

    /// The request body.
    var request: [UInt8] {
        var writer = JSONWriter()
        func write(_ fields: [(StaticString, String?)]) {
            for case (let name, let value?) in fields {
                writer.key(name)
                writer.string(value)
            }
        }
        writer.beginObject()
        write([("name", name), ("cron", cron)])
        if let every {
            writer.key("interval")
            writer.integer(Int64((every * 1_000).rounded()))
        }
        writer.key(query == nil ? "publish" : "query")
        writer.beginObject()
        write([("sql", query), ("topic", publish), ("key", key), ("event", event)])
        if hasReaders {
            writer.key("readers")
            writer.beginObject()
            let lists: [(StaticString, [String])] = [("users", reader), ("groups", readerGroup)]
            for (member, names) in lists {
                writer.key(member)
                writer.beginArray()
                for name in names { writer.string(name) }
                writer.endArray()
            }
            writer.endObject()
        }
        if let message {
            writer.key("message")
            if let value = try? JSONView(parsing: Array(message.utf8)) {
                writer.raw(value.bytes)
            } else {
                writer.string(message)
            }
        }
        writer.endObject()
        writer.endObject()
        return writer.bytes
    }
}
