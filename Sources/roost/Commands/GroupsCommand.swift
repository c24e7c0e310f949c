import ArgumentParser
import JSON

/// `roost groups`: lists the queue groups of the cluster.
struct GroupsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "groups", abstract: "List queue groups, with their members and waiting messages.",
        discussion: """
            WAITING counts the messages that are not acknowledged yet, including those that a member is working on. \
            To count the messages that have failed, run: roost topics top --filter '$dead/#'
            """)

    @Argument(help: "List only the groups of this topic.")
    var topic: String?

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let query = topic.map { "?topic=\(pathSegment($0))" } ?? ""
        let answer = try await RESTClient(client).call(.GET, "/api/v1/groups\(query)")
        if client.json { return writeLine(answer.bytes) }
        let fields = ["topic", "group", "ack", "members", "waiting", "user"]
        for line in table(of: answer["groups"]?.elements() ?? [], fields: fields) { writeLine(line) }
        if answer["more"]?.bool == true { writeError("roost: the list is incomplete; give a topic to narrow it") }
    }
}
