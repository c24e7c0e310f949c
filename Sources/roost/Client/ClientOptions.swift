import ArgumentParser
import Foundation
import JSON

/// The options of all commands that connect to a node.
struct ClientOptions: ParsableArguments {
    @Option(
        name: [.long, .customLong("server")],
        help: ArgumentHelp(
            "A node's address; several are tried in turn. (default: $ROOST_URL or http://127.0.0.1:6336)",
            valueName: "url"))
    var url: [String] = []

    @Option(help: "A token. (default: $ROOST_TOKEN)")
    var token: String?

    @Option(
        name: .customLong("ca-file"),
        help: ArgumentHelp(
            "The CA of the node's certificate, or the certificate itself. (default: $ROOST_CA_FILE or system CAs)",
            valueName: "file"))
    var authorityFile: String?

    @Flag(help: "Print JSON, one value per line.")
    var json = false

    /// The addresses to try, in order.
    func addresses() throws(CommandFailure) -> [ServerAddress] {
        let environment = ProcessInfo.processInfo.environment["ROOST_URL"] ?? ""
        var texts = url.isEmpty ? environment.split(separator: ",").map(String.init) : url
        if texts.isEmpty { texts = ["http://127.0.0.1:\(ServerAddress.plainPort)"] }
        var addresses: [ServerAddress] = []
        for text in texts {
            guard var address = ServerAddress(text) else {
                throw .configuration("\"\(text)\" is not a valid address of a node")
            }
            address.authorityFile = authorityFile ?? ProcessInfo.processInfo.environment["ROOST_CA_FILE"]
            addresses.append(address)
        }
        return addresses
    }

    /// Returns the address at which clients connect to `member`. The address uses TLS if the user's first server URL
    /// does.
    func address(of member: JSONView) throws(CommandFailure) -> ServerAddress {
        let first = try addresses()[0]
        let hostPort = member[first.isSecure ? "tlsListen" : "listen"]?.string
        guard let hostPort, var address = ServerAddress("\(first.isSecure ? "https" : "http")://\(hostPort)") else {
            throw .broken("the address for clients of \(member["name"]?.string ?? "?") is unknown")
        }
        address.authorityFile = first.authorityFile
        return address
    }

    /// The token to send; nil for none.
    var bearer: String? { token ?? ProcessInfo.processInfo.environment["ROOST_TOKEN"] }
}
