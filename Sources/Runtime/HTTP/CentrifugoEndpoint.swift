import Broker
import Dialects
import HTTPTypes
import Hummingbird
import HummingbirdCore
import Model

/// Centrifugo's server API: `POST /api/METHOD`.
struct CentrifugoEndpoint: Sendable {
    let rest: RESTEndpoint

    static let paths = Set(CentrifugoCall.methods.map { "/api/\($0)" })
    /// The maximum number of commands that are passed to the event loop at once. A large broadcast is split into
    /// batches of this size.
    private static let commandsPerTurn = 500

    func addRoutes(to router: Router<RoostContext>) {
        for method in CentrifugoCall.methods {
            router.post(RouterPath("/api/\(method)")) { request, context in
                await rest.answerOrDrain { try await call(method, request, context) }
            }
        }
    }

    private func call(_ method: String, _ request: Request, _ context: RoostContext) async throws -> Response {
        let configuration = rest.settings.centrifugo
        let principal = try principal(of: request)
        let body = try await rest.read(request, of: principal)
        let usesStatus = configuration.usesErrorStatus || header("x-centrifugo-error-mode", of: request) == "transport"
        let call = CentrifugoCall(settings: configuration.settings, at: rest.settings.clock().wall)
        var progress = call.start(method, body: body, usesStatus: usesStatus)
        while true {
            switch progress {
            case .done(let response): return .json(HTTPResponse.Status(code: response.status), response.body)
            case .needs(let commands, let next):
                var replies: [Reply] = []
                let count = commands.contains(where: Self.readsMessages) ? Self.readsPerTurn : Self.commandsPerTurn
                for first in stride(from: 0, to: commands.count, by: count) {
                    let part = Array(commands[first...].prefix(count))
                    replies += await rest.front(of: context).perform(part, as: principal, from: context.address)
                }
                progress = next(replies)
            }
        }
    }

    /// The maximum number of read commands that are passed to the event loop at once. It is small, because their
    /// combined results must fit within the size limit of one ``HTTPCall``.
    private static let readsPerTurn = 8

    private static func readsMessages(_ command: Command) -> Bool {
        if case .numberedHistory(let history) = command { history.limit != 0 } else { false }
    }

    /// Checks the request's API key. If the node has no API key configured, the request must send an admin's token
    /// instead.
    private func principal(of request: Request) throws(Refusal) -> Principal {
        let words = request.headers[.authorization]?.split(separator: " ") ?? []
        let inAuthorization = words.count == 2 && words[0].lowercased() == "apikey" ? String(words[1]) : nil
        let key = header("x-api-key", of: request) ?? inAuthorization ?? request.query("api_key")
        if let expected = rest.settings.centrifugo.apiKey {
            guard let key, isEqualInConstantTime(sha256(Array(key.utf8)), sha256(Array(expected.utf8))) else {
                throw .authenticationFailed("the header X-API-Key must have the value of http_api.key")
            }
            return Principal(user: CentrifugoSettings.serverUser, roles: [AccessPolicy.admin])
        }
        var credentials = rest.credentials(of: request)
        credentials.token = key ?? credentials.token
        let principal = try rest.authentication.value.principal(for: credentials, at: rest.settings.clock().wall).get()
        guard principal.roles.contains(AccessPolicy.admin) else {
            throw .authenticationFailed("the header X-API-Key must have a token with the role admin")
        }
        return principal
    }

    private func header(_ name: String, of request: Request) -> String? {
        request.headers.first { $0.name.canonicalName == name }?.value
    }
}
