import Broker
import Hummingbird
import HummingbirdCore
import JSON

/// `POST /api/v1/cluster/purge`: frees memory on every node by replacing the names of deleted topics with short hashes.
extension RESTEndpoint {
    func purge(_ request: Request, _ context: RoostContext) async throws -> Response {
        let principal = try principal(request).get()
        let count = try await recording(AuditedAction(.purgeTopics, on: "$cluster"), by: principal, context) {
            let operatorName = try await operatorName(request, context)
            return try await services.forgetDeletedNames(user: operatorName).get()
        }
        return .success { writer in
            writer.beginObject()
            writer.key("forgotten")
            writer.unsigned(UInt64(count))
            writer.endObject()
        }
    }
}
