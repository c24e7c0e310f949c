import ArgumentParser
import Model
import Runtime

/// The `roost` command.
@main
struct Roost: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "roost",
        abstract: "A clustered publish/subscribe broker, and its tools.",
        discussion: """
            Exit codes: 0 success, 1 the node refused the request, 64 wrong command line, 65 messages were lost, \
            repeated or out of order, 69 no node could be reached, 70 another error, 75 a port is in use, \
            78 wrong configuration.
            """,
        version: Version.text,
        subcommands: [
            Serve.self, PublishCommand.self, SubscribeCommand.self, RequestCommand.self, TopicsCommand.self,
            QueryCommand.self, FeedCommand.self, ScheduleCommand.self, ClusterCommand.self, ConnectionsCommand.self,
            DisconnectCommand.self, TraceCommand.self, TopCommand.self, DoctorCommand.self, BackupCommand.self,
            RestoreCommand.self, TokenCommand.self, UserCommand.self, GroupsCommand.self, ReadyCommand.self,
            BenchCommand.self,
        ])

    static func main() async {
        if CommandLine.arguments.dropFirst() == [QueryWorker.argument] { QueryWorker.main() }
        ignoreBrokenPipes()
        do {
            var command = try parseAsRoot()
            if var asynchronous = command as? any AsyncParsableCommand {
                try await asynchronous.run()
            } else {
                try command.run()
            }
        } catch let failure as CommandFailure {
            failure.exit()
        } catch {
            exit(withError: error)
        }
    }
}
