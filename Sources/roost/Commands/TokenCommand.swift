import ArgumentParser
import Model
import Runtime

/// `roost token`: creates a token that is signed with the node's secret.
struct TokenCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "token", abstract: "Create a token.",
        discussion:
            "The token is signed with the secret from --auth-secret-file, $ROOST_AUTH_SECRET_FILE or roost.yaml.")

    @Option(name: [.customLong("sub"), .customLong("user")], help: "The user that the token identifies.")
    var user: String

    @Option(help: "A role; may be given several times. (default: the node's token-role, user)")
    var role: [String] = []

    @Option(help: "A group; may be given several times.")
    var group: [String] = []

    @Option(help: ArgumentHelp("How long the token is valid, such as 90s, 30m, 12h or 7d.", valueName: "duration"))
    var expires = "24h"

    @Option(help: ArgumentHelp("The file with the secret that signs tokens.", valueName: "file"))
    var authSecretFile: String?

    @Option(help: "The configuration file. (default: roost.yaml, if there is one)")
    var config: String?

    @Flag(help: "Print JSON.")
    var json = false

    func validate() throws {
        guard !user.isEmpty else { throw ValidationError("--sub cannot be empty.") }
        if let flaw = UserName.flaw(in: user) { throw ValidationError("The name in --sub \(flaw).") }
        if let flaw = UserName.flaw(inGroups: group) { throw ValidationError("A name in --group \(flaw).") }
        guard lifetime(expires) != nil else {
            throw ValidationError("--expires must be a number followed by s, m, h or d, and at most ten years.")
        }
    }

    func run() async throws {
        let minter: TokenMinter
        let known: [String]
        do {
            let values: [SettingKey: [String]] = authSecretFile.map { [.authSecretFile: [$0]] } ?? [:]
            let flags = SettingLayer(source: "the command line", values: values)
            let configuration = try NodeConfiguration.load(flags: flags, file: config)
            known = configuration.roleNames
            guard let path = configuration.authSecretFile else {
                throw CommandFailure.configuration("auth-secret-file is missing: it is needed to sign the token")
            }
            minter = TokenMinter(key: try TokenKey.secret(file: path), parties: configuration.tokenParties)
        } catch let error as ConfigurationError {
            throw CommandFailure.configuration("\(error)")
        } catch let error as AccessFileError {
            throw CommandFailure.configuration("\(error)")
        }
        for name in role where !known.contains(name) {
            writeError(
                "warning: the configuration on this machine defines no role \"\(name)\", only \(known.joined(separator: ", "))"
            )
        }
        guard let lifetime = lifetime(expires) else { preconditionFailure("invalid token lifetime") }
        let now = systemClock().wall
        let expiry = now + .seconds(lifetime)
        let principal = Principal(user: user, groups: group, roles: role, expiry: expiry)
        let token = minter.token(for: principal, at: now)
        writeLine(json ? #"{"token":"\#(token)","expires":\#(expiry.milliseconds / 1_000)}"# : token)
    }
}

/// Converts a duration such as `90s`, `30m`, `12h` or `7d` to seconds. Returns nil if the text is invalid or the
/// duration exceeds ten years.
func lifetime(_ text: String) -> Int64? {
    let units: [Character: Int64] = ["s": 1, "m": 60, "h": 3_600, "d": 86_400]
    guard let last = text.last, let unit = units[last], let number = Int64(text.dropLast()), number > 0,
        number <= 315_360_000 / unit
    else { return nil }
    return number * unit
}
