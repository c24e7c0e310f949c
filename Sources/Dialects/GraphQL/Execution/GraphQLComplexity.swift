/// Estimates the cost of a request before it is executed.
///
/// A field costs 1, a field that sends a command to the broker costs 10, and a page of history costs 500. Inside a
/// list, costs are multiplied by the list's maximum length. Introspection lists are not multiplied, because the client
/// cannot influence their length.
enum GraphQLComplexity {
    /// The cost of a field that sends a command to the broker.
    static let commandCost = 10
    /// The cost of one page of history, regardless of its number of messages. It is high because even a few messages
    /// can take a megabyte, which stays in memory until the response is complete.
    static let historyCost = 500

    static func check(
        _ operation: GraphQLDocument.Operation, _ collection: GraphQLFieldCollection, _ limits: GraphQLLimits
    ) throws(GraphQLError) {
        guard let root = RoostSchema.schema[GraphQLSchema.root(of: operation.kind)] else { return }
        let total = measure([operation.selections], of: root, collection, atMost: limits.complexity)
        guard total <= limits.complexity else {
            throw GraphQLError(
                "the request may return more than \(limits.complexity) fields; request fewer fields or shorter lists",
                at: operation.location, code: "QUERY_TOO_COMPLEX")
        }
    }

    private static func measure(
        _ sets: [[GraphQLDocument.Selection]], of type: GraphQLType, _ collection: GraphQLFieldCollection,
        atMost limit: Int
    ) -> Int {
        var total = 0
        for group in collection.groups(of: sets, on: type.name) {
            total += cost(of: group.first.name, on: type.name)
            guard total <= limit else { return total }
            guard let field = RoostSchema.field(group.first.name, of: type),
                let inner = RoostSchema.schema[field.type.name], inner.fields != nil
            else { continue }
            let length = length(of: group.first, on: type.name, collection)
            let below = measure(group.selections, of: inner, collection, atMost: limit / length)
            total += below * length
            guard total <= limit else { return total }
        }
        return total
    }

    private static func cost(of field: String, on type: String) -> Int {
        switch (type, field) {
        case (_, "__typename"), (_, "__schema"), (_, "__type"): 1
        case ("Query", "history"): historyCost
        case ("Query", _), ("Mutation", _): commandCost
        case ("Topic", "messages"), ("Topic", "bytes"), ("Topic", "subscribers"), ("Topic", "heads"): commandCost
        default: 1
        }
    }

    /// Returns the maximum length of the list that a field returns.
    private static func length(
        of field: GraphQLDocument.Field, on type: String, _ collection: GraphQLFieldCollection
    ) -> Int {
        switch (type, field.name) {
        case ("Query", "topics"): number("limit", of: field, collection) ?? 100
        case ("Query", "history"): number("last", of: field, collection) ?? 100
        default: 1
        }
    }

    private static func number(
        _ name: String, of field: GraphQLDocument.Field, _ collection: GraphQLFieldCollection
    ) -> Int? {
        var value = field.arguments.first { $0.name == name }?.value
        if case .variable(let name) = value { value = collection.variables[name] }
        guard case .int(let text) = value, let number = Int(text) else { return nil }
        return max(1, number)
    }
}
