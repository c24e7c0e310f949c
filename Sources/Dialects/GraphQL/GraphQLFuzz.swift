/// Parses, validates and executes a GraphQL document, for fuzzers and property tests.
///
/// The document may be invalid. For any input, this function must finish without crashing.
/// - Returns: whether the bytes are a valid query or mutation within the limits.
@discardableResult
package func fuzzGraphQL(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard let text = String(validating: bytes, as: UTF8.self) else { return false }
    let limits = GraphQLLimits()
    let document: GraphQLDocument
    do throws(GraphQLError) {
        document = try GraphQLParser.parse(text, limits: limits)
    } catch {
        for location in error.locations {
            precondition(location.line > 0 && location.column > 0, "invalid error location")
        }
        return false
    }
    guard GraphQLValidator.errors(in: document, schema: RoostSchema.schema, limits: limits).isEmpty,
        let plan = try? GraphQLPlan(GraphQLRequest(text), limits: limits), plan.operation.kind != .subscription
    else { return false }
    var execution = GraphQLExecution(plan)
    var rounds = 0
    while case .needs(let pending) = execution.advance() {
        rounds += 1
        precondition(rounds <= 3, "the execution needs too many rounds")
        for command in pending { execution.addReply(command.path, .refused(.rateLimited)) }
    }
    return true
}
