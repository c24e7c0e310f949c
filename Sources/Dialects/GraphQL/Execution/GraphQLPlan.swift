import JSON
import Model

/// A GraphQL request: the body of an HTTP request, or the `payload` of `subscribe`.
struct GraphQLRequest: Sendable {
    let query: String
    let operationName: String?
    /// The request's `variables` object as JSON; `nil` if it has none.
    let variables: JSONView?

    /// Creates a request without variables.
    init(_ query: String) {
        (self.query, operationName, variables) = (query, nil, nil)
    }

    /// Parses the request object.
    init(_ view: JSONView) throws(GraphQLError) {
        let fields: JSONFields
        do throws(JSONError) {
            fields = try view.fields(["query", "operationName", "variables"])
        } catch {
            throw GraphQLError("the request must be an object {\"query\": …}: \(error.description)")
        }
        guard let query = fields[0]?.string else {
            throw GraphQLError("\"query\" is missing; it must be a string with a GraphQL document")
        }
        self.query = query
        if let name = fields[1], !name.isNull {
            guard let text = name.string else { throw GraphQLError("\"operationName\" must be a string") }
            operationName = text.isEmpty ? nil : text
        } else {
            operationName = nil
        }
        if let given = fields[2], !given.isNull {
            guard given.kind == .object else { throw GraphQLError("\"variables\" must be an object") }
            guard given.memberCount <= GraphQLLimits.variables else {
                throw GraphQLError("\"variables\" may have at most \(GraphQLLimits.variables) members")
            }
            do throws(JSONError) { try given.requireUniqueKeys() } catch { throw GraphQLError(error.description) }
            variables = given
        } else {
            variables = nil
        }
    }
}

/// A parsed and validated request that is within the limits and ready to execute.
struct GraphQLPlan: Sendable {
    let operation: GraphQLDocument.Operation
    /// The selections to execute. A subscription executes them for every event, so its fragments are expanded in
    /// advance.
    let selections: [GraphQLDocument.Selection]
    let collection: GraphQLFieldCollection
    let limits: GraphQLLimits
    /// The document, the operation name and the variables, concatenated. Plans with the same key produce the same
    /// results.
    let key: [UInt8]
    /// The plan's size in bytes. It counts towards the connection's limits.
    ///
    /// It covers the syntax tree, plus either the request text or the expanded arguments, whichever is larger.
    let size: Int
    /// The approximate memory of the plan and its expanded arguments in bytes. It counts for eviction.
    let heldBytes: Int

    private static func fieldCount(of selections: [GraphQLDocument.Selection]) -> Int {
        var count = 0
        for case .field(let field) in selections { count += 1 + fieldCount(of: field.selections) }
        return count
    }

    /// The approximate size of one token in the syntax tree.
    private static let tokenBytes = 64

    /// All errors of an invalid request.
    struct Rejection: Error {
        let errors: [GraphQLError]
    }

    init(_ request: GraphQLRequest, limits: GraphQLLimits) throws(Rejection) {
        let schema = RoostSchema.schema
        let document: GraphQLDocument
        do throws(GraphQLError) {
            document = try GraphQLParser.parse(request.query, limits: limits)
        } catch {
            throw Rejection(errors: [error])
        }
        let errors = GraphQLValidator.errors(in: document, schema: schema, limits: limits)
        guard errors.isEmpty else { throw Rejection(errors: errors) }
        var budget: GraphQLArgumentBudget
        do throws(GraphQLError) {
            operation = try Self.operation(of: document, request.operationName)
            let variables = try GraphQLCoercion(schema: schema).variables(
                operation.variables, given: request.variables)
            collection = GraphQLFieldCollection(document: document, variables: variables)
            try GraphQLComplexity.check(operation, collection, limits)
            // Check the size of the arguments. Only the arguments of root fields can be large.
            budget = GraphQLArgumentBudget(variables: variables)
            for group in collection.groups(of: [operation.selections], on: GraphQLSchema.root(of: operation.kind)) {
                try budget.charge(group.first.arguments)
            }
            try budget.checkGrowth(from: request.query.utf8.count + (request.variables?.bytes.count ?? 0))
        } catch {
            throw Rejection(errors: [error])
        }
        selections =
            operation.kind == .subscription
            ? collection.simplified([operation.selections], on: GraphQLSchema.root(of: .subscription))
            : operation.selections
        self.limits = limits
        key =
            Array("\(request.operationName ?? "")\0\(request.query)\0".utf8)
            + (request.variables.map { Array($0.bytes) } ?? [])
        // Estimate the extra memory of a subscription. It keeps its selections with all fragments expanded, so it can
        // be much larger than the document.
        let expandedTokens = operation.kind == .subscription ? 2 * Self.fieldCount(of: selections) : 0
        let treeBytes = (document.tokenCount + expandedTokens) * Self.tokenBytes
        size = max(key.count, budget.usedBytes) + treeBytes
        // The tree has its own copy of the document's strings, and a field of one token takes twice the usual memory.
        var bytes: Int = key.count + request.query.utf8.count + budget.usedBytes
        bytes += 2 * treeBytes
        // The plan keeps every variable, even if only skipped fields use it.
        for value in collection.variables.values { bytes += value.heldBytes }
        heldBytes = bytes
    }

    private static func operation(
        of document: GraphQLDocument, _ name: String?
    ) throws(GraphQLError) -> GraphQLDocument.Operation {
        guard let name else {
            guard document.operations.count == 1 else {
                throw GraphQLError(
                    document.operations.isEmpty
                        ? "The document has no operation."
                        : "Must provide operation name if query contains multiple operations.",
                    code: "GRAPHQL_VALIDATION_FAILED")
            }
            return document.operations[0]
        }
        guard let operation = document.operations.first(where: { $0.name?.utf8.elementsEqual(name.utf8) == true })
        else {
            throw GraphQLError(
                "Unknown operation named \"\(name.excerpt())\".", code: "GRAPHQL_VALIDATION_FAILED")
        }
        return operation
    }
}
