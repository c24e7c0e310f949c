import ArgumentParser
import Glibc
import Runtime

/// `roost doctor`: finds problems on this machine and in the cluster, and says how to solve them.
struct DoctorCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "doctor",
        abstract: "Find problems on this machine and in the cluster, and say how to solve them.",
        discussion: """
            The command reads the same configuration as roost serve, and changes nothing. It also checks the cluster \
            if a node responds at --url or at the configured address. The exit code is 1 if there is a problem; \
            warnings do not count.
            """)

    @Option(
        help: ArgumentHelp(
            "The configuration file. (default: roost.yaml, or /etc/roost/roost.yaml)", valueName: "file"))
    var config: String?

    @OptionGroup var client: ClientOptions

    private static let installedFile = "/etc/roost/roost.yaml"

    func run() async throws {
        var findings: [Finding] = []
        func report(_ more: [Finding]) {
            findings += more
            for finding in more {
                if client.json { writeLine(finding.json) } else { for line in finding.lines { writeLine(line) } }
            }
        }
        let (configuration, finding) = readConfiguration()
        report([finding])
        if let configuration { report(await MachineChecks(configuration).findings()) }
        report(await checkCluster(configuration))
        let counts = [Finding.Result.problem, .warning].map { result in findings.count { $0.result == result } }
        if !client.json {
            writeLine("\(findings.count) checks: \(counted(counts[0], "problem")), \(counted(counts[1], "warning"))")
        }
        if counts[0] > 0 { throw ExitCode(1) }
    }

    private func readConfiguration() -> (NodeConfiguration?, Finding) {
        var file = config ?? environment("ROOST_CONFIG")
        if file == nil, access(NodeConfiguration.defaultFile, F_OK) == 0 { file = NodeConfiguration.defaultFile }
        if file == nil, access(Self.installedFile, F_OK) == 0 { file = Self.installedFile }
        do throws(ConfigurationError) {
            let flags = SettingLayer(source: "the command line", values: [:])
            let configuration = try NodeConfiguration.load(flags: flags, file: file)
            let message = file.map { "\($0) is valid" } ?? "there is no file, so the defaults apply"
            return (configuration, .ok("configuration", message))
        } catch {
            return (
                nil, .problem("configuration", "\(error)", "Correct it. A node cannot start with it.")
            )
        }
    }

    private func checkCluster(_ configuration: NodeConfiguration?) async -> [Finding] {
        var client = client
        let isAsked = !client.url.isEmpty || environment("ROOST_URL") != nil
        if !isAsked, let listen = configuration?.listen, listen.port != 0 {
            let host = ["0.0.0.0": "127.0.0.1", "::": "[::1]"][listen.host]
            client.url = ["http://" + (host.map { "\($0):\(listen.port)" } ?? "\(listen)")]
        }
        do {
            return await (try ClusterChecks(client)).findings()
        } catch CommandFailure.unreachable(let reason) {
            guard isAsked else { return [.ok("cluster", "not checked: no node responds here (\(reason))")] }
            return [.problem("cluster", "no node responds: \(reason)", "Start the node, or correct the address.")]
        } catch CommandFailure.temporary(let reason) {
            let advice = """
                Try again later, and read the node's log. An empty node waits until it reaches a node in "join".
                """
            return [.problem("cluster", "not checked: \(reason)", advice)]
        } catch CommandFailure.refused(let code, let message) {
            return [
                .warning(
                    "cluster", "not checked: \(code): \(message)",
                    "Set a token with --token or ROOST_TOKEN. roost token creates one.")
            ]
        } catch {
            let reason = (error as? CommandFailure)?.sentence ?? "\(error)"
            return [
                .problem(
                    "cluster", "not checked: \(reason)", "Correct the address. It must be for clients.")
            ]
        }
    }
}

private func environment(_ name: String) -> String? {
    getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
}

private func counted(_ count: Int, _ noun: String) -> String { "\(count) \(noun)\(count == 1 ? "" : "s")" }
