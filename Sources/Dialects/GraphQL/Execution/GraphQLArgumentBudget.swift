/// Limits the total size of a request's arguments before they are converted to the schema's types. The limit is needed
/// because a small request can use a large variable or fragment thousands of times.
struct GraphQLArgumentBudget {
    private let variableSizes: [String: Int]
    private(set) var usedBytes = 0

    init(variables: GraphQLCoercion.Values = [:]) {
        variableSizes = variables.mapValues { $0.size() }
    }

    /// Counts one use of the arguments. Throws if the total exceeds ``GraphQLLimits/argumentBytes``.
    mutating func charge(_ arguments: [GraphQLDocument.Argument]) throws(GraphQLError) {
        for argument in arguments {
            usedBytes += argument.value.size(variables: variableSizes)
            guard usedBytes <= GraphQLLimits.argumentBytes else {
                throw GraphQLError(
                    "the arguments exceed \(GraphQLLimits.argumentBytes >> 20) MiB, counting each use of a variable "
                        + "or fragment; send several smaller requests", at: argument.location, code: "QUERY_TOO_COMPLEX"
                )
            }
        }
    }
}
