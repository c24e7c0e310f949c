/// Limits the total size of a request's arguments, counting every use of a variable or fragment. Without this limit, a
/// small request could expand a large variable thousands of times.
struct GraphQLArgumentBudget {
    private let variableSizes: [String: Int]
    private(set) var usedBytes = 0
    private var sinceBytes = 0

    init(variables: GraphQLCoercion.Values = [:]) {
        variableSizes = variables.mapValues { $0.size() }
    }

    /// Throws if the arguments are out of proportion to the size of the document and its variables.
    func checkGrowth(from requestBytes: Int) throws(GraphQLError) {
        guard usedBytes > requestBytes * GraphQLLimits.argumentGrowth else { return }
        throw GraphQLError(
            "the arguments exceed \(GraphQLLimits.argumentGrowth) times the size of the request, counting each use "
                + "of a variable; send several smaller requests", code: "QUERY_TOO_COMPLEX")
    }

    /// Counts one use of the arguments. Throws if the total exceeds ``GraphQLLimits/argumentBytes`` or
    /// ``GraphQLLimits/sinceBytes``.
    mutating func charge(_ arguments: [GraphQLDocument.Argument]) throws(GraphQLError) {
        for argument in arguments {
            func excess(_ subject: String, _ limit: Int) -> GraphQLError {
                GraphQLError(
                    "\(subject) exceed \(limit >> 20) MiB, counting each use of a variable or fragment; "
                        + "send several smaller requests", at: argument.location, code: "QUERY_TOO_COMPLEX")
            }
            let size: Int = argument.value.size(variables: variableSizes)
            usedBytes += size
            if argument.name == "since" { sinceBytes += size }
            guard usedBytes <= GraphQLLimits.argumentBytes else {
                throw excess("the arguments", GraphQLLimits.argumentBytes)
            }
            guard sinceBytes <= GraphQLLimits.sinceBytes else {
                throw excess("the arguments named \"since\"", GraphQLLimits.sinceBytes)
            }
        }
    }
}
