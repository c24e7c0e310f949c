import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model

/// The users and roles that this node has read from its files. Requires the right to monitor.
extension RESTEndpoint {
    /// The maximum number of users in a response. To get the next page, the client sets the query parameter `after`.
    private static let userPageLimit = 1_000

    /// `GET /api/v1/users`, sorted by name. Password hashes never leave the node.
    func listUsers(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        let (after, prefix) = (request.query("after") ?? "", request.query("prefix") ?? "")
        let users = authentication.value.users.users.values
            .filter { $0.name > after && $0.name.hasPrefix(prefix) }
            .sorted { $0.name < $1.name }
        return .success { writer in
            writer.beginObject()
            writer.key("users")
            writer.beginArray()
            for user in users.prefix(Self.userPageLimit) { writer.user(user) }
            writer.endArray()
            writer.key("more")
            writer.bool(users.count > Self.userPageLimit)
            writer.endObject()
        }
    }

    /// `GET /api/v1/roles`, sorted by name.
    func listRoles(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        var roles = await front(of: context).roles()
        // The role `admin` may do everything, so any grants that are configured for it are meaningless.
        roles[AccessPolicy.admin] = []
        let authentication = authentication.value
        return .success { writer in
            writer.beginObject()
            writer.key("roles")
            writer.beginArray()
            for (name, grants) in roles.sorted(by: { $0.key < $1.key }) { writer.role(name, grants) }
            writer.endArray()
            writer.key("anonymousRole")
            if let role = authentication.anonymousRole { writer.string(role) } else { writer.null() }
            writer.key("tokenRole")
            writer.string(authentication.verifier.defaultRole)
            writer.endObject()
        }
    }
}

extension JSONWriter {
    fileprivate mutating func user(_ user: UserFile.User) {
        beginObject()
        key("name")
        string(user.name)
        list("roles", user.roles)
        list("groups", user.groups)
        endObject()
    }

    fileprivate mutating func role(_ name: String, _ grants: [Grant]) {
        beginObject()
        key("name")
        string(name)
        key("unrestricted")
        bool(name == AccessPolicy.admin)
        key("grants")
        beginArray()
        for grant in grants {
            beginObject()
            list("actions", grant.actions.map(\.rawValue))
            list("topics", grant.filters.map(\.text) + grant.personalFilters.map(\.text))
            endObject()
        }
        endArray()
        endObject()
    }

    private mutating func list(_ name: StaticString, _ texts: [String]) {
        key(name)
        beginArray()
        for text in texts { string(text) }
        endArray()
    }
}
