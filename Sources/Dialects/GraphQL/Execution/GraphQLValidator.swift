/// Validates a document against the schema (GraphQL October 2021 §5). Checks only the rules that are needed to execute
/// the document without errors.
///
/// The validator walks each operation and expands fragments where they are used. The same pass also measures the depth
/// and finds conflicting fields. The number of visited fields is limited.
struct GraphQLValidator {
    private let document: GraphQLDocument
    private let schema: GraphQLSchema
    private let limits: GraphQLLimits
    private let coercion: GraphQLCoercion
    private var operation: GraphQLDocument.Operation?
    private var definedVariables: [String: GraphQLDocument.VariableDefinition] = [:]
    private var usedVariables: Set<String> = []
    private var usedFragments: Set<String> = []
    private var visited = 0
    private var budget = GraphQLArgumentBudget()
    private var errors: [GraphQLError] = []

    /// The maximum number of errors to report.
    private static let errorLimit = 32

    /// Returns the errors in a document.
    static func errors(
        in document: GraphQLDocument, schema: GraphQLSchema, limits: GraphQLLimits
    ) -> [GraphQLError] {
        var validator = GraphQLValidator(document, schema, limits)
        do throws(GraphQLError) {
            try validator.check()
            return validator.errors
        } catch {
            return validator.errors + [error]
        }
    }

    private init(_ document: GraphQLDocument, _ schema: GraphQLSchema, _ limits: GraphQLLimits) {
        self.document = document
        self.schema = schema
        self.limits = limits
        coercion = GraphQLCoercion(schema: schema)
    }

    private mutating func report(_ message: String, _ location: GraphQLError.Location) throws(GraphQLError) {
        let error = GraphQLError(message, at: location, code: "GRAPHQL_VALIDATION_FAILED")
        guard errors.count < Self.errorLimit else { throw error }
        errors.append(error)
    }

    private mutating func check() throws(GraphQLError) {
        try checkFragments()
        var names: Set<String> = []
        for operation in document.operations {
            if let name = operation.name, !names.insert(name).inserted {
                try report("There can be only one operation named \"\(name)\".", operation.location)
            }
            if operation.name == nil, document.operations.count > 1 {
                try report("This anonymous operation must be the only defined operation.", operation.location)
            }
            try check(operation)
        }
        for fragment in document.fragments.values.sorted(by: { $0.location.line < $1.location.line })
        where !usedFragments.contains(fragment.name) && errors.isEmpty {
            try report("Fragment \"\(fragment.name)\" is never used.", fragment.location)
        }
    }

    /// Checks each fragment's type condition, and rejects cycles of fragments (§5.5.2.2). A cycle would make later
    /// passes recurse forever.
    private mutating func checkFragments() throws(GraphQLError) {
        var state: [String: Bool] = [:]
        for name in document.fragments.keys.sorted() {
            guard let fragment = document.fragments[name] else { continue }
            if schema[fragment.typeCondition]?.fields == nil {
                try report(
                    "Fragment \"\(name)\" cannot condition on \"\(fragment.typeCondition)\", which is not an object type.",
                    fragment.location)
            }
            try visit(name, &state)
        }
    }

    /// - Parameter state: false for fragments that are being visited, true for those that are done.
    private mutating func visit(_ name: String, _ state: inout [String: Bool]) throws(GraphQLError) {
        guard state[name] == nil, let fragment = document.fragments[name] else { return }
        state[name] = false
        for (target, location) in spreads(in: fragment.selections) {
            if state[target] == false {
                throw GraphQLError(
                    "Cannot spread fragment \"\(target)\" within itself.", at: location,
                    code: "GRAPHQL_VALIDATION_FAILED")
            }
            try visit(target, &state)
        }
        state[name] = true
    }

    private func spreads(
        in selections: [GraphQLDocument.Selection]
    ) -> [(name: String, location: GraphQLError.Location)] {
        selections.flatMap { selection in
            switch selection {
            case .field(let field): spreads(in: field.selections)
            case .spread(let name, _, let location): [(name, location)]
            case .inline(_, _, let inner, _): spreads(in: inner)
            }
        }
    }

    // MARK: Operations

    private mutating func check(_ operation: GraphQLDocument.Operation) throws(GraphQLError) {
        self.operation = operation
        usedVariables = []
        definedVariables = [:]
        for variable in operation.variables {
            if definedVariables.updateValue(variable, forKey: variable.name) != nil {
                try report("There can be only one variable named \"$\(variable.name)\".", variable.location)
            }
            guard let type = schema[variable.type.name] else {
                try report("Unknown type \"\(variable.type.name)\".", variable.location)
                continue
            }
            guard type.isInput else {
                try report(
                    "Variable \"$\(variable.name)\" cannot be non-input type \"\(variable.type)\".", variable.location)
                continue
            }
            guard variable.type.listDepth <= GraphQLLimits.listDepth else {
                try report(
                    "The type of \"$\(variable.name)\" may nest at most \(GraphQLLimits.listDepth) lists; use JSON.",
                    variable.location)
                continue
            }
            if let value = variable.defaultValue {
                try check(value, as: variable.type, at: variable.location)
            }
        }
        try check(operation.directives, on: "QUERY", at: operation.location)
        guard let root = schema[GraphQLSchema.root(of: operation.kind)] else {
            return try report("The schema has no \(operation.kind.rawValue) type.", operation.location)
        }
        let visitedBefore = visited
        let fields = try check([operation.selections], of: root, depth: 1)
        if operation.kind == .subscription, visited - visitedBefore > GraphQLLimits.subscriptionSelections {
            throw GraphQLError(
                "a subscription may select at most \(GraphQLLimits.subscriptionSelections) fields and fragments",
                at: operation.location, code: "QUERY_TOO_COMPLEX")
        }
        if operation.kind == .subscription, fields != 1 {
            try report("A subscription must select only one top level field.", operation.location)
        }
        for variable in operation.variables where !usedVariables.contains(variable.name) && errors.isEmpty {
            try report("Variable \"$\(variable.name)\" is never used.", variable.location)
        }
    }

    // MARK: Selections

    /// Checks the selections on one object. Returns the number of distinct keys that they produce in the response.
    @discardableResult
    private mutating func check(
        _ sets: [[GraphQLDocument.Selection]], of type: GraphQLType, depth: Int
    ) throws(GraphQLError) -> Int {
        var groups: [(key: String, fields: [GraphQLDocument.Field])] = []
        var indexes: [String: Int] = [:]
        var spread: Set<String> = []
        for set in sets { try collect(set, of: type, &groups, &indexes, &spread) }
        for (_, fields) in groups { try check(fields, of: type, depth: depth) }
        if operation?.kind == .subscription, depth > 1 { try checkAliases(groups.map { $0.fields[0] }) }
        return groups.count
    }

    private func checkAliases(_ fields: [GraphQLDocument.Field]) throws(GraphQLError) {
        let limit = GraphQLLimits.subscriptionAliases
        var counts: [String: Int] = [:]
        for field in fields {
            counts[field.name, default: 0] += 1
            guard counts[field.name, default: 0] <= limit else {
                throw GraphQLError(
                    "a subscription may select \"\(field.name)\" under at most \(limit) names", at: field.location,
                    code: "QUERY_TOO_COMPLEX")
            }
        }
    }

    private mutating func collect(
        _ selections: [GraphQLDocument.Selection], of type: GraphQLType,
        _ groups: inout [(key: String, fields: [GraphQLDocument.Field])], _ indexes: inout [String: Int],
        _ spread: inout Set<String>
    ) throws(GraphQLError) {
        for selection in selections {
            // Fragments count towards the complexity limit, just like fields. Otherwise, a request could cause a lot of
            // work while staying under the limit: each of its fields could use a fragment that includes thousands of
            // other fragments.
            visited += 1
            guard visited <= limits.complexity else {
                throw GraphQLError(
                    "the request selects more than \(limits.complexity) fields", at: operation?.location,
                    code: "QUERY_TOO_COMPLEX")
            }
            switch selection {
            case .field(let field):
                try budget.charge(field.arguments)
                try check(field.directives, on: "FIELD", at: field.location)
                if let index = indexes[field.responseKey] {
                    groups[index].fields.append(field)
                } else {
                    indexes[field.responseKey] = groups.count
                    groups.append((field.responseKey, [field]))
                }
            case .spread(let name, let directives, let location):
                try check(directives, on: "FRAGMENT_SPREAD", at: location)
                usedFragments.insert(name)
                guard let fragment = document.fragments[name] else {
                    try report("Unknown fragment \"\(name)\".", location)
                    continue
                }
                guard spread.insert(name).inserted else { continue }
                try check(fragment.directives, on: "FRAGMENT_DEFINITION", at: fragment.location)
                guard fragment.typeCondition == type.name else {
                    try report(
                        "Fragment \"\(name)\" cannot be spread here as objects of type \"\(type.name)\" can never be of "
                            + "type \"\(fragment.typeCondition)\".", location)
                    continue
                }
                try collect(fragment.selections, of: type, &groups, &indexes, &spread)
            case .inline(let condition, let directives, let inner, let location):
                try check(directives, on: "INLINE_FRAGMENT", at: location)
                if let condition, condition != type.name {
                    let message =
                        schema[condition] == nil
                        ? "Unknown type \"\(condition)\"."
                        : "Fragment cannot be spread here as objects of type \"\(type.name)\" can never be of type "
                            + "\"\(condition)\"."
                    try report(message, location)
                    continue
                }
                try collect(inner, of: type, &groups, &indexes, &spread)
            }
        }
    }

    /// Checks all fields with the same response key.
    private mutating func check(
        _ fields: [GraphQLDocument.Field], of type: GraphQLType, depth: Int
    ) throws(GraphQLError) {
        let first = fields[0]
        guard depth <= limits.depth else {
            throw GraphQLError(
                "the request is deeper than \(limits.depth) levels", at: first.location, code: "QUERY_TOO_COMPLEX")
        }
        for field in fields.dropFirst() where field.name != first.name || !isSame(field.arguments, first.arguments) {
            return try report(
                "Fields \"\(first.responseKey)\" conflict because they ask for different things. Use different aliases "
                    + "on the fields to fetch both if this was intentional.", field.location)
        }
        guard let definition = RoostSchema.field(first.name, of: type) else {
            return try report("Cannot query field \"\(first.name)\" on type \"\(type.name)\".", first.location)
        }
        for field in fields {
            try check(
                field.arguments, definition.arguments, of: "Field \"\(field.name)\"",
                named: "field \"\(type.name).\(field.name)\"",
                at: field.location)
        }
        guard let result = schema[definition.type.name] else {
            preconditionFailure("the schema refers to an unknown type")
        }
        if result.fields == nil {
            guard fields.contains(where: { !$0.selections.isEmpty }) else { return }
            return try report(
                "Field \"\(first.name)\" must not have a selection since type \"\(definition.type)\" has no subfields.",
                first.location)
        }
        // Every repetition needs a selection (GraphQL §5.3.3). Empty ones would cost time that no limit counts.
        if let bare = fields.first(where: { $0.selections.isEmpty }) {
            return try report(
                "Field \"\(first.name)\" of type \"\(definition.type)\" must have a selection of subfields.",
                bare.location)
        }
        try check(fields.map(\.selections), of: result, depth: depth + 1)
    }

    private func isSame(_ left: [GraphQLDocument.Argument], _ right: [GraphQLDocument.Argument]) -> Bool {
        // Compare bytes instead of strings. Swift normalizes strings to compare them, which can take quadratic time.
        func texts(_ arguments: [GraphQLDocument.Argument]) -> Set<[UInt8]> {
            Set(arguments.map { Array("\($0.name):\($0.value.literal)".utf8) })
        }
        return left.count == right.count && texts(left) == texts(right)
    }

    // MARK: Arguments and values

    private mutating func check(
        _ directives: [GraphQLDocument.Directive], on target: String, at location: GraphQLError.Location
    ) throws(GraphQLError) {
        var names: Set<String> = []
        for directive in directives {
            guard RoostSchema.directives.contains(where: { $0.name == directive.name }) else {
                try report("Unknown directive \"@\(directive.name)\".", directive.location)
                continue
            }
            guard ["FIELD", "FRAGMENT_SPREAD", "INLINE_FRAGMENT"].contains(target) else {
                try report("Directive \"@\(directive.name)\" may not be used on \(target).", directive.location)
                continue
            }
            if !names.insert(directive.name).inserted {
                try report(
                    "The directive \"@\(directive.name)\" can only be used once at this location.", directive.location)
            }
            try check(
                directive.arguments, [RoostSchema.condition], of: "Directive \"@\(directive.name)\"",
                named: "directive \"@\(directive.name)\"", at: directive.location)
        }
    }

    private mutating func check(
        _ given: [GraphQLDocument.Argument], _ definitions: [GraphQLType.InputValue], of owner: String,
        named name: String, at location: GraphQLError.Location
    ) throws(GraphQLError) {
        var names: Set<String> = []
        for argument in given {
            if !names.insert(argument.name).inserted {
                try report("There can be only one argument named \"\(argument.name)\".", argument.location)
            }
            guard let definition = definitions.first(where: { $0.name == argument.name }) else {
                try report("Unknown argument \"\(argument.name)\" on \(name).", argument.location)
                continue
            }
            try check(
                argument.value, as: definition.type, hasDefault: definition.defaultValue != nil, at: argument.location)
        }
        for definition in definitions where definition.isRequired && !names.contains(definition.name) {
            try report(
                "\(owner) argument \"\(definition.name)\" of type \"\(definition.type)\" is required, but it was not "
                    + "provided.", location)
        }
    }

    private mutating func check(
        _ value: GraphQLValue, as type: GraphQLTypeReference, hasDefault: Bool = false,
        at location: GraphQLError.Location
    ) throws(GraphQLError) {
        try checkVariables(in: value, as: type, hasDefault: hasDefault, at: location)
        if case .variable = value { return }
        do throws(GraphQLError) {
            _ = try coercion.literal(value, as: type, variables: nil, at: location)
        } catch {
            try report(error.message, location)
        }
    }

    /// Checks that every variable in `value` is defined and has the expected type (§5.8.3, 5.8.5).
    private mutating func checkVariables(
        in value: GraphQLValue, as type: GraphQLTypeReference, hasDefault: Bool, at location: GraphQLError.Location
    ) throws(GraphQLError) {
        switch value {
        case .variable(let name):
            usedVariables.insert(name)
            guard let definition = definedVariables[name] else {
                return try report("Variable \"$\(name)\" is not defined.", location)
            }
            let hasValue = hasDefault || (definition.defaultValue.map { $0 != .null } ?? false)
            let wanted = hasValue ? type.nullable : type
            if !Self.fits(definition.type, wanted) {
                try report(
                    "Variable \"$\(name)\" of type \"\(definition.type)\" used in position expecting type \"\(type)\".",
                    location)
            }
        case .list(let items):
            let inner: GraphQLTypeReference = if case .list(let item) = type.nullable { item } else { type }
            for item in items { try checkVariables(in: item, as: inner, hasDefault: false, at: location) }
        case .object(let members):
            guard case .named(let name) = type.nullable, let owner = schema[name] else { return }
            for member in members {
                if case .input(let fields) = owner.kind, let field = fields.first(where: { $0.name == member.name }) {
                    try checkVariables(
                        in: member.value, as: field.type, hasDefault: field.defaultValue != nil, at: location)
                } else if owner.name == "JSON" {
                    // The scalar type `JSON` accepts any value, so a variable inside such a value may have any type.
                    for name in variables(in: member.value) { try use(name, at: location) }
                }
            }
        case .null, .bool, .int, .float, .string, .enumeration, .json: break
        }
    }

    private mutating func use(_ name: String, at location: GraphQLError.Location) throws(GraphQLError) {
        usedVariables.insert(name)
        guard definedVariables[name] != nil else {
            return try report("Variable \"$\(name)\" is not defined.", location)
        }
    }

    private func variables(in value: GraphQLValue) -> [String] {
        switch value {
        case .variable(let name): [name]
        case .list(let items): items.flatMap { variables(in: $0) }
        case .object(let members): members.flatMap { variables(in: $0.value) }
        case .null, .bool, .int, .float, .string, .enumeration, .json: []
        }
    }

    /// Implements AreTypesCompatible() from §5.8.5.
    private static func fits(_ type: GraphQLTypeReference, _ wanted: GraphQLTypeReference) -> Bool {
        switch (type, wanted) {
        case (.nonNull(let left), .nonNull(let right)): fits(left, right)
        case (_, .nonNull): false
        case (.nonNull(let left), _): fits(left, wanted)
        case (.list(let left), .list(let right)): fits(left, right)
        case (.list, _), (_, .list): false
        // A variable of any type can be used as JSON.
        case (.named(let left), .named(let right)): left == right || right == "JSON"
        }
    }
}
