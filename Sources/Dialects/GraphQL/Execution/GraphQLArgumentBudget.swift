/// Limits the total size of a request's arguments, counting every use of a variable or fragment. Without this limit, a
/// small request could expand a large variable thousands of times.
struct GraphQLArgumentBudget {
    private let variableSizes: [String: Int]
    private(set) var usedBytes = 0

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
