import ArgumentParser
import Foundation
import JSON
import Runtime

/// `roost user`: manages the file of users who can log in.
struct UserCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "user", abstract: "Manage users who log in with a name and a password.",
        subcommands: [Add.self, List.self, Roles.self])

    /// `roost user list`.
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the users that a running node knows.")

        @OptionGroup var client: ClientOptions

        func run() async throws {
            var rows = [["USER", "ROLES", "GROUPS"]]
            var next: String? = ""
            while let after = next {
                let page = try await RESTClient(client).call(.GET, "/api/v1/users?after=\(pathSegment(after))")
                if client.json { writeLine(page.bytes) }
                for user in page["users"]?.elements() ?? [] {
                    rows.append([user["name"]?.string ?? "", joined(user["roles"]), joined(user["groups"])])
                }
                next = page["more"]?.bool == true ? rows.last?.first : nil
            }
            guard !client.json else { return }
            for line in table(rows) { writeLine(line) }
        }
    }

    /// `roost user roles`.
    struct Roles: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the roles of a running node with their grants.")

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let answer = try await RESTClient(client).call(.GET, "/api/v1/roles")
            if client.json { return writeLine(answer.bytes) }
            var rows = [["ROLE", "ACTIONS", "TOPICS"]]
            for role in answer["roles"]?.elements() ?? [] {
                let (name, grants) = (role["name"]?.string ?? "", role["grants"]?.elements() ?? [])
                rows += grants.map { [name, joined($0["actions"]), joined($0["topics"])] }
                let scope = role["unrestricted"]?.bool == true ? "all" : "-"
                if grants.isEmpty { rows.append([name, scope, scope]) }
            }
            for line in table(rows) { writeLine(line) }
        }
    }

    private static func joined(_ list: JSONView?) -> String {
        let texts = (list?.elements() ?? []).compactMap(\.string)
        return texts.isEmpty ? "-" : texts.joined(separator: ",")
    }

    /// `roost user add`.
    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Add a user, or change the password of a user.",
            discussion: """
                The command asks for the password. If standard input is not a terminal, it reads the password from its \
                first line. The file contains scrypt hashes, and only its owner can read a new file. An existing file \
                keeps its owner and mode. A running node reads the file again on SIGHUP.
                """)

        @Argument(help: "The user's name.")
        var name: String

        @Option(help: "A role; may be given several times. (default: user)")
        var role: [String] = []

        @Option(help: "A group; may be given several times.")
        var group: [String] = []

        @Option(
            help: ArgumentHelp(
                "The file of users. (default: users-file of the configuration, or roost-users)", valueName: "file"))
        var usersFile: String?

        @Option(help: "The configuration file. (default: roost.yaml, if there is one)")
        var config: String?

        @Flag(help: "Print JSON.")
        var json = false

        func validate() throws {
            guard UserFile.isValid(name: name) else {
                throw ValidationError("A user name must have 1 to 64 bytes, without spaces and the characters : , #")
            }
            if let flaw = UserName.flaw(in: name) { throw ValidationError("The name \(flaw).") }
            if let flaw = UserName.flaw(inGroups: group) { throw ValidationError("A name in --group \(flaw).") }
            guard (role + group).allSatisfy(UserFile.isValid) else {
                throw ValidationError(
                    "Names of roles and groups must have 1 to 64 bytes, without spaces and the characters : , #")
            }
        }

        func run() async throws {
            let path = try file()
            do {
                var users = FileManager.default.fileExists(atPath: path) ? try UserFile(path: path) : UserFile()
                let password = PasswordHash(password: try readPassword())
                users.set(
                    UserFile.User(name: name, password: password, roles: role.isEmpty ? ["user"] : role, groups: group))
                try users.write(path: path)
            } catch let error as AccessFileError {
                throw CommandFailure.configuration("\(error)")
            }
            writeLine(json ? #"{"user":"\#(name)","file":"\#(path)"}"# : "\(name) is in \(path)")
        }

        private func file() throws(CommandFailure) -> String {
            if let usersFile { return usersFile }
            do throws(ConfigurationError) {
                let flags = SettingLayer(source: "the command line", values: [:])
                return try NodeConfiguration.load(flags: flags, file: config).usersFile ?? "roost-users"
            } catch {
                throw .configuration("\(error)")
            }
        }
    }
}
