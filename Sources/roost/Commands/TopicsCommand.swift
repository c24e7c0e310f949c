import ArgumentParser
import JSON

/// `roost topics`: lists, creates, changes and deletes topics.
struct TopicsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "topics", abstract: "List, create, change and delete topics, and publish dead letters again.",
        subcommands: [
            List.self, Create.self, Change.self, Delete.self, Retry.self, Purge.self, Subscribers.self, Top.self,
        ],
        defaultSubcommand: List.self)

    /// `roost topics list`.
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List topics.")

        @Option(help: "List only topics that match this filter, such as chat/#.")
        var filter: String?

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let rest = try RESTClient(client)
            var rows = [["NAME", "KIND", "DURABILITY", "OWNER", "CREATED"]]
            var after: String?
            repeat {
                var path = "/api/v1/topics?limit=1000"
                if let filter { path += "&filter=\(pathSegment(filter))" }
                if let after { path += "&after=\(pathSegment(after))" }
                let answer = try await rest.call(.GET, path)
                let topics = answer["topics"]?.elements() ?? []
                if client.json {
                    writeLine(answer.bytes)
                } else {
                    rows += try topics.map { topic in
                        try topic.fields(["name", "kind", "durability", "owner", "created"]).map { $0?.string ?? "" }
                    }
                }
                after = answer["more"]?.bool == true ? topics.last?["name"]?.string : nil
            } while after != nil
            if !client.json { writeLine(table(rows).joined(separator: "\n")) }
        }
    }

    /// `roost topics top`.
    struct Top: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the largest or busiest topics.")

        @Option(help: ArgumentHelp("size, rate or subscribers. Measuring rates takes 2 seconds.", valueName: "order"))
        var sort = "size"

        @Option(help: ArgumentHelp("How many topics to list, up to 1000.", valueName: "number"))
        var limit = 20

        @Option(help: "Compare only topics that match this filter, such as chat/#.")
        var filter: String?

        @OptionGroup var client: ClientOptions

        func run() async throws {
            var path = "/api/v1/top-topics?sort=\(pathSegment(sort))&limit=\(limit)"
            if let filter { path += "&system=true&filter=\(pathSegment(filter))" }
            let answer = try await RESTClient(client).call(.GET, path)
            if client.json { return writeLine(answer.bytes) }
            let fields = ["name", "messages", "bytes", "subscribers"] + (sort == "rate" ? ["rate"] : [])
            for line in table(of: answer["topics"]?.elements() ?? [], fields: fields) { writeLine(line) }
        }
    }

    /// `roost topics create`.
    struct Create: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Create a topic.")

        @Argument(help: "The topic's name.")
        var name: String

        @Option(help: "stream or table. (default: stream)")
        var kind: String?

        @Option(help: "disk or memory. (default: disk)")
        var durability: String?

        @OptionGroup var settings: Settings

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let topic = try await RESTClient(client).call(.POST, "/api/v1/topics", body: request)
            writeLine(client.json ? Array(topic.bytes) : Array("created \(name)".utf8))
        }

        private var request: [UInt8] {
            var writer = JSONWriter()
            writer.beginObject()
            for (key, value) in [("name", name), ("kind", kind), ("durability", durability)] {
                guard let value else { continue }
                writer.key(key)
                writer.string(value)
            }
            settings.write(to: &writer, withRetention: true)
            writer.endObject()
            return writer.bytes
        }
    }

    /// `roost topics change`.
    struct Change: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Change the retention or the permission of a topic.",
            discussion: "A new retention replaces the old one, so give all limits that you want.")

        @Argument(help: "The topic's name.")
        var name: String

        @OptionGroup var settings: Settings

        @Flag(help: "Remove all retention limits.")
        var keepEverything = false

        @OptionGroup var client: ClientOptions

        func validate() throws {
            if keepEverything, settings.hasLimit {
                throw ValidationError("Give limits or --keep-everything, not both.")
            }
        }

        func run() async throws {
            var writer = JSONWriter()
            writer.beginObject()
            settings.write(to: &writer, withRetention: keepEverything || settings.hasLimit)
            writer.endObject()
            let topic = try await RESTClient(client).call(
                .PUT, "/api/v1/topics/\(pathSegment(name))", body: writer.bytes)
            writeLine(client.json ? Array(topic.bytes) : Array("changed \(name)".utf8))
        }
    }

    /// The options for a topic's retention and permission.
    struct Settings: ParsableArguments {
        @Option(help: ArgumentHelp("Keep at most this many messages.", valueName: "number"))
        var retentionMessages: UInt64?

        @Option(help: ArgumentHelp("Keep at most this many bytes.", valueName: "number"))
        var retentionBytes: UInt64?

        @Option(help: ArgumentHelp("Keep messages for this many seconds.", valueName: "number"))
        var retentionSeconds: UInt64?

        @Option(help: ArgumentHelp("The permission mask of the topic.", valueName: "number"))
        var permission: UInt64?

        var hasLimit: Bool { retentionMessages != nil || retentionBytes != nil || retentionSeconds != nil }

        /// Writes the options as JSON fields. The caller must already have begun the object.
        func write(to writer: inout JSONWriter, withRetention: Bool) {
            if let permission {
                writer.key("permission")
                writer.unsigned(permission)
            }
            guard withRetention else { return }
            writer.key("retention")
            writer.beginObject()
            let limits = [("messages", retentionMessages), ("bytes", retentionBytes), ("seconds", retentionSeconds)]
            for (key, value) in limits {
                guard let value else { continue }
                writer.key(key)
                writer.unsigned(value)
            }
            writer.endObject()
        }
    }

    /// `roost topics delete`.
    struct Delete: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Delete a topic and all its messages.", aliases: ["destroy"])

        @Argument(help: "The topic's name.")
        var name: String

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let answer = try await RESTClient(client).call(.DELETE, "/api/v1/topics/\(pathSegment(name))")
            writeLine(client.json ? Array(answer.bytes) : Array("deleted \(name)".utf8))
        }
    }
    /// `roost topics retry`.
    struct Retry: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Publish the dead letters of a topic again.",
            discussion: """
                All subscribers and groups of the topic receive them. The dead letters stay in $dead/TOPIC until you \
                delete it. Within 5 minutes each is published once, however often you repeat the command.
                """)

        @Argument(help: "The topic's name, without $dead/.")
        var name: String

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let rest = try RESTClient(client)
            let letters = try await rest.call(.GET, "/api/v1/topics/\(pathSegment("$dead/" + name))")
            // Retry only the dead letters that exist now. A message that fails again becomes a new dead letter, so
            // without this limit the loop might never end.
            let all = letters["messages"]?.unsigned ?? 0
            var (done, since): (UInt64, String) = (0, "beginning")
            while done < all {
                let query = "limit=\(min(1_000, all - done))&since=\(pathSegment(since))"
                let answer = try await rest.call(.POST, "/api/v1/dead-letters/\(pathSegment(name))?\(query)")
                if client.json { writeLine(answer.bytes) }
                let published = answer["published"]?.unsigned ?? 0
                guard published > 0, let cursor = answer["cursor"] else { break }
                done += published
                since = String(decoding: cursor.bytes, as: UTF8.self)
            }
            if !client.json { writeLine("published \(done) messages to \(name)") }
        }
    }

    /// `roost topics purge`.
    struct Purge: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Have the cluster forget the names of deleted topics.",
            discussion: """
                Every node then needs about 40 bytes for each deleted topic instead of 400, also for topics that are \
                deleted later. You need this command only once. A cluster with 10,000 deleted topics does it \
                by itself. Afterwards, you cannot return to a version of Roost without this command.
                """)

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let answer = try await RESTClient(client).call(.POST, "/api/v1/cluster/purge")
            let count = answer["forgotten"]?.unsigned ?? 0
            writeLine(client.json ? Array(answer.bytes) : Array("forgotten names of deleted topics: \(count)".utf8))
        }
    }

    /// `roost topics subscribers`.
    struct Subscribers: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Count the subscribers of a topic on each node.")

        @Argument(help: "The topic's name.")
        var topic: String

        @OptionGroup var client: ClientOptions

        func run() async throws {
            var rows = [["NODE", "SUBSCRIBERS"]]
            for (node, rest) in try await NodeClients.of(client, all: true) {
                let answer = try await rest.call(.GET, "/api/v1/subscribers?topic=\(pathSegment(topic))")
                if client.json { writeLine(answer.bytes) }
                rows.append([node, "\(answer["subscribers"]?.unsigned ?? 0)"])
            }
            guard !client.json else { return }
            for line in table(rows) { writeLine(line) }
        }
    }
}
