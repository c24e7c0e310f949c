import ArgumentParser

/// `roost ready`: checks whether a node is ready. It is for environments that have no HTTP client, such as Roost's
/// container image.
struct ReadyCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "ready", abstract: "Check whether a node is ready for clients.",
        discussion: """
            Asks /readyz at the first --url, and needs no token. Exits with 0 if the node is ready, with 1 and the \
            reason if it is not, and with 69 if it cannot be reached.
            """)

    @OptionGroup var client: ClientOptions

    func run() async throws {
        if let reason = try await RESTClient(client).unreadiness() {
            throw CommandFailure.refused(code: "NOT_READY", message: reason)
        }
        writeLine(client.json ? #"{"ready":true}"# : "ready")
    }
}
